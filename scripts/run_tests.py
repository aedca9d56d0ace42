#!/usr/bin/env python3
"""Sets up, compiles and runs tests. Without arguments it runs those of `make test`.

examples:
  scripts/test.sh mainstay/e2e::basics::main_job::postgres    one test; only its suite is built
  scripts/test.sh gateway/ 'backups::*@mysql'                 tests with one of these in their names
  scripts/test.sh --full --only sql,web                       two areas of make test-full
  scripts/test.sh --soak takeovers::postgres                  a test as make soak runs it

tests/tiers.toml says which test belongs to which tier. The output of each test is in target/tests/NAME.log.
"""

import argparse
import os
import pwd
import random
import signal
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from runner import execute, report, suites
from runner.model import CORES, LOGS, ROOT, Result, RunError, Status
from runner.tiers import Group, Tiers, select

# A test that prints nothing for so many seconds is killed.
TIMEOUT, SOAK_TIMEOUT = 12 * 60, 30 * 60


def positive(text: str) -> int:
    if not text.isdigit() or int(text) < 1:
        raise argparse.ArgumentTypeError("expected a number from 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/test.sh", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", metavar="NAME", help="a test's name, a part of it, or its file; * stands for any text")
    tier = parser.add_mutually_exclusive_group()
    for name, target in [("full", "test-full"), ("soak", "soak"), ("bench", "bench")]:
        tier.add_argument(f"--{name}", dest="tier", action="store_const", const=name, help=f"run the tests of make {target}")
    parser.add_argument("--only", default="", metavar="NAMES", help="areas of --full or parts of --soak, separated by commas")
    parser.add_argument("--rounds", type=positive, default=1, metavar="N", help="run everything N times; every round must pass")
    parser.add_argument("--seed", type=positive, metavar="N", help="seed of generated inputs [default: 1, and a random one in soak]")
    parser.add_argument(
        "--jobs", type=positive, metavar="N", help="tests at once [default: the number of cores, and one more in make test]"
    )
    parser.add_argument("--verbose", "-v", action="store_true", help="print the output of tests that pass too")
    parser.add_argument("--list", action="store_true", help="print tier and name of the tests instead of running them")
    parser.add_argument("--no-run", action="store_true", help="only compile, lint, and check that every test has a tier")
    args = parser.parse_intermixed_args()
    if args.only and args.tier not in ("full", "soak"):
        parser.error("--only needs --full or --soak")
    return args


def call(*command: str) -> None:
    if subprocess.run(command, cwd=ROOT, check=False).returncode:
        raise RunError(f"{' '.join(command)} failed; the reason is above")


def choose(args: argparse.Namespace) -> list[Group]:
    """Builds the tests, assigns them to their groups, and returns the groups with the tests that the arguments select."""
    tiers = Tiers((ROOT / "tests" / "tiers.toml").read_text())
    groups = tiers.of(args.tier or "test", args.only.lower().replace(",", " ").split())
    call("scripts/setup.sh", "build")
    call("make", "--silent", "--no-print-directory", "web")
    selection = suites.targets(args.words)
    tiers.assign(suites.discover(tiers.engines, selection), is_complete=selection == suites.EVERYTHING)
    if args.tier or not (args.words or args.list):
        return select(groups, args.words)
    # Names without a tier, and --list, search all tiers. Soak tests then run only if nothing else matches.
    selected = select(tiers.groups, args.words)
    regular = [group for group in selected if group.tier != "soak"]
    if args.list or not regular:
        return selected
    if left_out := sum(len(group.tests) for group in selected if group.tier == "soak"):
        show([f"{left_out} matching tests run only with --soak"])
    return regular


def environment(tier: str, seed: int, cache: str) -> dict[str, str]:
    # Debian's own `psql` is a script that looks for this one, which takes longer than most queries.
    clients = sorted(Path("/usr/lib/postgresql").glob("*/bin/psql"), key=lambda client: float(client.parts[4]))
    return {
        "PATH": os.pathsep.join([*(str(client.parent) for client in clients[-1:]), os.environ["PATH"]]),
        "MAINSTAY_ENGINE_DIRS": os.environ.get("MAINSTAY_ENGINE_DIRS", str(ROOT / ".deps" / "valkey")),
        # What the other repositories offer depends on the day and the network. Tests that need them name repositories.json.
        "MAINSTAY_ENGINE_REPOSITORIES": str(ROOT / "tests" / "debian-13-only.json"),
        "MAINSTAY_TEST_CACHE": cache,
        "MAINSTAY_SEED": str(seed),
        "PROPTEST_RNG_SEED": str(seed),
        "NO_COLOR": "1",
        **{"soak": {"MAINSTAY_SOAK": "1"}, "bench": {"MAINSTAY_BENCH": "1"}}.get(tier, {}),
    }


def show(lines: list[str]) -> None:
    for line in lines:
        print(line, flush=True)


def run_group(group: Group, seed: int, args: argparse.Namespace) -> list[Result]:
    show([f"== {group.title}, seed {seed}"])
    if group.needs:
        # If a download fails, the tests that need the program report it, and the others still run.
        subprocess.run(["scripts/setup.sh", "test", *group.needs], cwd=ROOT, check=False)
    results = []
    with tempfile.TemporaryDirectory(dir=execute.temporary_root()) as cache:
        timeout = SOAK_TIMEOUT if group.tier == "soak" else TIMEOUT
        run = partial(execute.run_test, env=environment(group.tier, seed, cache), logs=LOGS, timeout=timeout)
        # The tests of `make test` are light and often wait, so one more keeps the cores busy.
        jobs = args.jobs or (CORES + 1 if group.tier == "test" else CORES)
        for result in execute.run_all(group.tests, jobs, run):
            results.append(result)
            if not execute.interrupted.is_set():
                show(report.progress(result, len(results), len(group.tests), args.verbose or group.verbose or group.tier == "bench"))
    return results


def record(summary: str, seed: int) -> None:
    """Keeps the result with its commit, so that a long run can be continued with the parts that are left."""
    commit = subprocess.getoutput("git describe --always --dirty 2>/dev/null")
    LOGS.mkdir(parents=True, exist_ok=True)
    with (LOGS / "history.log").open("a") as history:
        history.write(f"{time.strftime('%F %T')} {commit} seed {seed} {summary}\n")


def run_groups(groups: list[Group], args: argparse.Namespace) -> int:
    """Runs the groups, prints the report, and returns the exit code: 0, 1 after a failure, or 130 after an interruption."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # Under nohup, a closed terminal ends nothing.
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda *_: execute.interrupted.set())
    done: list[tuple[str, Result]] = []
    summaries = []
    for group in groups * args.rounds:
        seed = args.seed or (random.randrange(2, 1 << 32) if group.tier == "soak" else 1)
        started = time.monotonic()
        results = run_group(group, seed, args)
        summaries.append(f"{time.monotonic() - started:7.0f} s  {group.title}: {report.totals(results)}")
        # The command that repeats a test of this run, without the test's name.
        command = (
            "scripts/test.sh" + (f" --{group.tier}" if group.tier in ("soak", "bench") else "") + (f" --seed {seed}" if seed != 1 else "")
        )
        done += [(command, result) for result in results]
        if execute.interrupted.is_set():
            break
        if not args.words:
            record(summaries[-1], seed)
    results = [result for _, result in done]
    failures = report.failures(done)
    show(["== sum of the tests' times", *report.suites(results), "== elapsed", *summaries])
    show([*report.servers(results), *report.skips(results), *failures, report.totals(results)])
    if execute.interrupted.is_set():
        return 130
    if not failures and not any(result.having(Status.PASSED) for result in results):
        raise RunError("no test passed, so this run shows nothing")
    return int(bool(failures))


def delete_users() -> None:
    """Deletes the system users of clusters that tests left behind: those whose home was a temporary directory that is gone."""
    for user in pwd.getpwall():
        is_of_test = user.pw_name.startswith("mainstay-") and user.pw_dir.startswith((tempfile.gettempdir(), "/var/tmp/", "/dev/shm/"))
        if is_of_test and os.geteuid() == 0 and not os.path.exists(user.pw_dir):
            subprocess.run(["userdel", user.pw_name], check=False, capture_output=True)


def main() -> int:
    args = parse_arguments()
    os.chdir(ROOT)
    groups = choose(args)
    if args.list:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        show([f"{group.title:24} {test.name}" for group in groups for test in group.tests])
    if args.list or args.no_run:
        return 0
    call("scripts/setup.sh", "test")
    try:
        return run_groups(groups, args)
    finally:
        delete_users()


if __name__ == "__main__":
    try:
        sys.exit(main())
    except RunError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
