#!/usr/bin/env python3
"""Runs every test and ends with one line that counts them: N passed, N failed, N skipped.

    scripts/test.sh [--lanes N] [--no-run] [--test NAME] [WORD...]     with words: only suites that have one of them in their name

One compile makes the test programs and lints them. Most suites wait for engines and processes more than they
compute, so several run side by side; what one printed is shown whole when it ends, and lies in target/tests while it runs. A suite in which no test
ends for 12 minutes is killed and has failed.
"""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
STILL_SECONDS = 12 * 60
LOGS = ROOT / "target" / "tests"
# The long ones first, so that none is left for the end. The rest follows in any order.
LONGEST = ["mainstay e2e", "mainstay-engines conformance", "web e2e", "mainstay-control loops", "mainstay-storages all"]
# One after another, and then the rest. The kernel shares processors among sessions, and each engine is one: beside dozens
# of them a page takes a minute to load, and a storage is given up that has seconds to answer.
ROUNDS = [{"web e2e"}, {"mainstay e2e", "mainstay-engines conformance", "mainstay-control loops"}]
# More tests at once than there are cores, where they wait for other processes nearly all the time.
THREADS = {"mainstay e2e": 3, "mainstay-control loops": 3, "mainstay-storages all": 4}
# These suites use the real clock, and leave schedules for these hours: a backup that starts by itself would change what they count.
REAL_CLOCK = {"web e2e", "mainstay e2e"}
SCHEDULED_HOURS = {2, 3, 5, 12, 21}


@dataclass
class Suite:
    name: str
    command: list[str]
    cwd: Path
    env: dict[str, str] = field(default_factory=dict)
    output: list[str] = field(default_factory=list)
    seconds: float = 0.0
    status: int = 0
    is_one_check: bool = False


def compiled() -> list[Suite]:
    """The test programs, made by the linting compiler: a warning fails them."""
    command = ["cargo", "test", "--locked", "--workspace", "--lib", "--bins", "--tests", "--examples", "--no-run"]
    # The compiler is faster with huge pages.
    env = {"MALLOC_CONF": "thp:always,metadata_thp:always", **os.environ, "RUSTC_WORKSPACE_WRAPPER": str(ROOT / "scripts" / "lint.sh")}
    build = subprocess.run([*command, "--message-format=json-render-diagnostics"], cwd=ROOT, env=env, check=False, stdout=subprocess.PIPE, text=True)
    if build.returncode:
        sys.exit(build.returncode)
    suites = []
    for line in build.stdout.splitlines():
        message = json.loads(line)
        if not message.get("executable") or not message.get("profile", {}).get("test"):
            continue
        package = Path(message["manifest_path"]).parent
        kind = "unit" if message["target"]["kind"] != ["test"] else message["target"]["name"]
        name = f"{package.name if package.name in ('mainstay', 'xtask') else f'mainstay-{package.name}'} {kind}"
        # What lets a stable compiler's tests say how long each took.
        env = {"RUSTC_BOOTSTRAP": "1", **({"RUST_TEST_THREADS": str(THREADS[name])} if name in THREADS else {})}
        suites.append(Suite(name, [message["executable"], "-Zunstable-options", "--report-time"], package, env))
    return suites


def web(untried: list[str]) -> list[Suite]:
    run = ["npm", "--prefix", str(ROOT / "web"), "run", "--silent"]
    suites = [Suite("web check", [*run, "check"], ROOT), Suite("web unit", [*run, "test"], ROOT)]
    if Path(os.environ.get("CHROMIUM", "/usr/bin/chromium-headless-shell")).exists():
        suites.append(Suite("web e2e", [*run, "e2e"], ROOT))
    else:
        untried.append("SKIPPED the dashboard in a browser: chromium-headless-shell is not installed")
    return suites


def released(untried: list[str]) -> list[Suite]:
    """What earlier versions offered is offered, and what they stored opens: one check each."""
    here = ROOT / "tests" / "released"
    binary = {"BIN": str(ROOT / "target" / "debug" / "mainstay")}
    suites = [Suite("released interface", [str(here / "interface.py")], ROOT, binary, is_one_check=True)]
    missing = [tool for tool in ("zstd", "psql", "redis-cli") if not shutil.which(tool)] + ["root"] * (os.geteuid() != 0)
    if missing:
        untried.append(f"SKIPPED data stored by released versions: it needs {', '.join(missing)}")
        return suites
    return [*suites, Suite("released data", [str(here / "check.py")], ROOT, binary, is_one_check=True)]


def zone_without_scheduled_backups(utc_hour: int) -> str:
    """A time zone in which the next full hour is none of SCHEDULED_HOURS. Dubai is four hours ahead of UTC all year."""
    return "Asia/Dubai" if (utc_hour + 1) % 24 in SCHEDULED_HOURS else "UTC"


def run(suite: Suite) -> Suite:
    begun = time.monotonic()
    zone = {"TZ": zone_without_scheduled_backups(time.gmtime().tm_hour)} if suite.name in REAL_CLOCK else {}
    child = subprocess.Popen(
        # Backups run at the lowest priority. Beside tests at any higher one they would wait for minutes.
        ["nice", "-n", "19", *suite.command], cwd=suite.cwd, env={**zone, **os.environ, **suite.env}, text=True, errors="replace",
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True,
    )  # fmt: skip
    heard = [time.monotonic()]

    def watch() -> None:
        while child.poll() is None:
            time.sleep(1)
            if time.monotonic() - heard[0] > STILL_SECONDS:
                suite.output.append(f"killed: nothing was heard of it for {STILL_SECONDS} s\n")
                os.killpg(child.pid, signal.SIGKILL)

    threading.Thread(target=watch, daemon=True).start()
    assert child.stdout
    LOGS.mkdir(parents=True, exist_ok=True)
    with (LOGS / f"{suite.name.replace(' ', '-')}.log").open("w", buffering=1) as log:
        for line in child.stdout:
            heard[0] = time.monotonic()
            suite.output.append(line)
            log.write(line)
    suite.status = child.wait()
    suite.seconds = time.monotonic() - begun
    return suite


def side_by_side(suites: list[Suite], lanes: int) -> Iterator[Suite]:
    """Runs them and returns each when it ends. A long one has a lane for itself; two of the others, which wait more, share one."""
    waiting = sorted(suites, key=lambda s: LONGEST.index(s.name) if s.name in LONGEST else len(LONGEST))
    width = {s.name: 1 if s.name in LONGEST else 0.5 for s in suites}
    running: dict[Future[Suite], float] = {}
    with ThreadPoolExecutor(2 * lanes) as pool:
        while waiting or running:
            while waiting and sum(running.values()) + width[waiting[0].name] <= lanes:
                suite = waiting.pop(0)
                running[pool.submit(run, suite)] = width[suite.name]
            for ended in wait(running, return_when=FIRST_COMPLETED).done:
                del running[ended]
                yield ended.result()


def quick_place() -> str | None:
    """Where files take no disk. What tests store has nobody to outlive, and syncing it costs processor time as well."""
    place, needed = "/dev/shm", 12 << 30
    if not os.access(place, os.W_OK):
        return None
    found, memory = os.statvfs(place), re.search(r"MemAvailable: +(\d+)", Path("/proc/meminfo").read_text())
    is_roomy = memory and min(found.f_bavail * found.f_frsize, int(memory[1]) << 10) > needed
    return place if is_roomy and not found.f_flag & os.ST_NOEXEC else None


def processor_seconds() -> tuple[float, float, float]:
    """Seconds that all processors together worked, lost to other virtual machines, and had, since the machine started."""
    times = [int(t) / os.sysconf("SC_CLK_TCK") for t in Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:9]]
    return sum(times) - times[3] - times[4] - times[7], times[7], sum(times)


def show(suite: Suite) -> None:
    print(f"== {suite.name}: {suite.seconds:.0f} s{f', failed ({suite.status})' if suite.status else ''}")
    print("".join(suite.output), end="", flush=True)


def count(text: str) -> tuple[int, int, int]:
    """What libtest and Vitest say at their ends, and what tests say they did not try."""
    plain = re.sub(r"\x1b\[[0-9;]*m", "", text)
    ends = "\n".join(re.findall(r"^test result: .*|^ +Tests  .*", plain, re.MULTILINE))
    passed, failed, ignored = (sum(map(int, re.findall(rf"(\d+) {word}", ends))) for word in ("passed", "failed", "ignored"))
    return passed, failed, ignored + len(re.findall(r"^SKIPPED", plain, re.MULTILINE))


def faults(suite: Suite) -> list[tuple[str, str]]:
    """Each failed test, and what it said first."""
    plain = re.sub(r"\x1b\[[0-9;]*m", "", "".join(suite.output))
    told = re.findall(r"^---- (\S+) stdout ----\n(.*?)(?=^(?:stack backtrace|note: run with|---- |failures:))", plain, re.MULTILINE | re.DOTALL)
    told += [(name, said) for name, said in re.findall(r"^ FAIL  (.+)\n((?:.+\n){1,12})", plain, re.MULTILINE)]
    return [(f"{suite.name}: {name.strip()}", said.strip()[:700]) for name, said in told] or [(suite.name, plain[-1500:])]


def show_faults(found: list[tuple[str, str]]) -> None:
    """The first to fail comes last, and then a line for each: that is what a shortened log still shows."""
    for name, said in reversed(found):
        print(f"-- {name}\n{said}")
    for name, said in found:
        print(f"failed: {name[:90]}: {' '.join(said.split())[:110]}")


def main() -> int:
    parser = argparse.ArgumentParser(description="Runs every test.")
    parser.add_argument("--lanes", type=int, default=2, help="how many long suites run side by side")
    parser.add_argument("--no-run", action="store_true", help="only compile and lint")
    parser.add_argument("--test", metavar="NAME", help="of the suites in Rust only tests with this in their name")
    parser.add_argument("words", nargs="*", metavar="WORD", help="only suites with one of these words in their name")
    args = parser.parse_args()
    os.environ.setdefault("MAINSTAY_ENGINE_DIRS", str(ROOT / ".deps" / "valkey"))
    # Debian's own `psql` is a script that looks for this one, which takes longer than most questions.
    clients = sorted(Path("/usr/lib/postgresql").glob("*/bin/psql"), key=lambda client: int(client.parts[4]))
    os.environ["PATH"] = os.pathsep.join([*(str(client.parent) for client in clients[-1:]), os.environ["PATH"]])
    begun = time.monotonic()
    suites = compiled()
    parts = [("compile and lint", time.monotonic() - begun)]
    if args.no_run:
        return 0
    for suite in suites:
        suite.command += [*(["--include-ignored"] if "MAINSTAY_SOAK" in os.environ else []), *([args.test] if args.test else [])]
    if "TMPDIR" not in os.environ and (place := quick_place()):
        os.environ["TMPDIR"] = place
    untried: list[str] = []
    suites += web(untried)
    interface, *alone = released(untried)
    suites.append(interface)
    if args.words:
        suites, alone = ([s for s in some if any(word in s.name for word in args.words)] for some in (suites, alone))
    done: list[Suite] = []
    before = processor_seconds()
    for names in [*ROUNDS, {s.name for s in suites}.difference(*ROUNDS)]:
        for suite in side_by_side([s for s in suites if s.name in names], args.lanes):
            done.append(suite)
            show(suite)
    for suite in alone:
        done.append(run(suite))
        show(suite)
    text = "\n".join(["".join(s.output) for s in done] + untried)
    print("\n".join(re.findall(r"^SKIPPED.*", text, re.MULTILINE)))
    parts += sorted(((s.name, s.seconds) for s in done), key=lambda part: -part[1])
    for name, seconds in parts:
        print(f"{seconds:7.0f} s  {name}")
    worked, stolen, had = (now - then for now, then in zip(processor_seconds(), before, strict=True))
    shares = f"the processors were busy for {worked / had:.0%} of the tests' time, and stolen for {stolen / had:.0%}"
    print(f"{time.monotonic() - begun:7.0f} s  in all; {shares}; the slowest tests:")
    took = sorted(((float(s), name) for name, s in re.findall(r"^test (\S+) .*<([\d.]+)s>", text, re.MULTILINE)), reverse=True)
    for seconds, name in took[:20]:
        print(f"{seconds:7.0f} s  {name}")
    passed, failed, skipped = count(text)
    passed += sum(s.is_one_check and not s.status for s in done)
    failed += sum(s.is_one_check and bool(s.status) for s in done)
    broken = [s for s in done if s.status]
    show_faults([fault for suite in broken for fault in faults(suite)])
    print(f"{passed} passed, {failed} failed, {skipped} skipped")
    return int(bool(broken or failed or not passed))


if __name__ == "__main__":
    sys.exit(main())
