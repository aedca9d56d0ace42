"""Runs each test once, as a process with a temporary directory of its own, and ends whatever it leaves running."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from functools import cache
from pathlib import Path
from select import select

from .model import Check, Result, Status, Test

# Set by a signal: running tests are killed, and no other starts.
interrupted = threading.Event()


@cache
def temporary_root() -> str:
    """Returns where the tests' directories go: /dev/shm if it has 12 GiB to spare, because syncing files to a disk is costly."""
    place, needed = "/dev/shm", 12 << 30
    if "TMPDIR" in os.environ or not os.access(place, os.W_OK):
        return tempfile.gettempdir()
    found, memory = os.statvfs(place), re.search(r"MemAvailable: +(\d+)", Path("/proc/meminfo").read_text())
    is_roomy = memory and min(found.f_bavail * found.f_frsize, int(memory[1]) << 10) > needed
    return place if is_roomy and not found.f_flag & os.ST_NOEXEC else tempfile.gettempdir()


def processes_in(directory: str) -> list[int]:
    """Returns the processes that run in `directory` or name it in their arguments. Engines leave the test's process group."""
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            if os.readlink(f"/proc/{pid}/cwd").startswith(directory) or directory.encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
                found.append(int(pid))
    return found


def clean_up(directory: str) -> None:
    """Ends the processes that a test left in its directory, and unmounts the file systems below it."""
    # A supervisor may start a process again before it is killed itself.
    for attempt in range(100):
        if not (pids := processes_in(directory)):
            break
        for pid in pids:
            with suppress(OSError):
                # SIGINT lets PostgreSQL free its shared memory.
                os.kill(pid, signal.SIGINT if attempt < 20 else signal.SIGKILL)
        time.sleep(0.05)
    for line in reversed(Path("/proc/mounts").read_text().splitlines()):
        if (mount := line.split()[1]).startswith(directory):
            subprocess.run(["umount", "--lazy", mount], check=False)


def wait(pid: int, log: Path, timeout: float) -> bool:
    """Whether the process ended by itself. The timeout starts again with each output."""
    descriptor, size, last_output = os.pidfd_open(pid), 0, time.monotonic()
    try:
        while not select([descriptor], [], [], 0.5)[0]:
            if log.stat().st_size != size:
                size, last_output = log.stat().st_size, time.monotonic()
            if interrupted.is_set() or time.monotonic() - last_output > timeout:
                return False
        return True
    finally:
        os.close(descriptor)


def run_test(test: Test, env: dict[str, str], logs: Path, timeout: float) -> Result:
    """Runs the test with its output in a log file, cleans up, and returns its checks. The directory of a failed test is kept."""
    if interrupted.is_set():
        return Result(test, [Check(Status.SKIPPED, "the run was interrupted")], 0, "")
    log = logs / f"{test.name}.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    # Short for the paths of Unix sockets, and open to the engines' users.
    directory = os.path.realpath(tempfile.mkdtemp(prefix="ms", dir=temporary_root()))
    os.chmod(directory, 0o1777)
    env, started = {**os.environ, **env, **test.env, "TMPDIR": directory}, time.monotonic()
    with log.open("w") as file:
        child = subprocess.Popen(
            test.command, cwd=test.cwd, env=env, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True
        )
    ended = wait(child.pid, log, timeout)
    os.killpg(child.pid, signal.SIGKILL)
    code = child.wait()
    clean_up(directory)
    output = log.read_text(errors="replace")
    if ended:
        checks = test.parse(code, output)
    elif interrupted.is_set():
        checks = [Check(Status.SKIPPED, f"interrupted while it ran; see {log}")]
    else:
        checks = [Check(Status.FAILED, f"killed after {timeout:.0f} s without output; its last output: {output[-200:]}")]
    if any(check.status is Status.FAILED for check in checks):
        output += f"\nthe files and the output of this test are kept in {directory}; delete it when you are done\n"
        for path in (log, Path(directory, "output.log")):
            path.write_text(output)
    else:
        shutil.rmtree(directory, ignore_errors=True)
    return Result(test, checks, time.monotonic() - started, output)


def run_all(tests: list[Test], jobs: int, run: Callable[[Test], Result]) -> Generator[Result, None, None]:
    """Runs `jobs` tests at a time, and then those that need the whole machine."""
    pool = ThreadPoolExecutor(jobs)
    try:
        for future in as_completed([pool.submit(run, test) for test in tests if not test.alone]):
            yield future.result()
    finally:
        pool.shutdown(cancel_futures=True)
    yield from (run(test) for test in tests if test.alone)
