#!/usr/bin/env python3
"""Tests the package on a Debian server in QEMU. The cases share one guest, and each ends with a line PASSED or FAILED.

  MAINSTAY_BINARY        the program to pack [default: target/release/mainstay]
  MAINSTAY_LIMITS_TEST   the test program runtimes/all; scripts/test.sh sets it

It needs root, and what the part `machine` of tests/tiers.toml lists.
"""

import argparse
import os
import platform
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

import limits
import power_cuts
import purge
import reboots
import upgrade
from guest import Failure, Guest, say
from server import Server

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]


@dataclass(frozen=True)
class Case:
    name: str
    check: Callable[[Server], None]
    # With this, the guest reboots before the check. Neighbours share the reboot.
    before_reboot: Callable[[Server], None] | None = None
    # What is installed first, if anything.
    package: str = "new"


# The upgrade needs a guest without Mainstay, and the purge leaves one.
CASES = [
    Case("limits", limits.of_the_runtime, package=""),
    Case("upgrade", upgrade.under_writers, package="old"),
    Case("memory_kill", limits.memory_kill),
    Case("power_cut_backup", power_cuts.in_a_backup),
    Case("power_cut_restore", power_cuts.in_a_restore),
    Case("firewall_boot", reboots.guarded_from_the_start, reboots.guard_a_node),
    Case("late_disk_boot", reboots.waited_for_the_disk, reboots.delay_the_disk),
    Case("late_disk_shutdown", reboots.released_the_disk, reboots.store_a_key),
    Case("clean_reboot", reboots.recorded_no_crash, reboots.note_the_crashes),
    Case("firewall_restart", reboots.guarded_after_a_flush),
    Case("purge", purge.on_a_mount_point),
]


def pack(program: Path, package: Path) -> None:
    """Packs without symbols and without compression, both of which cost minutes under emulation."""
    say(f"packing {program}")
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["strip", "-o", f"{folder}/mainstay", program], check=True)
        env = {**os.environ, "MAINSTAY_BINARY": f"{folder}/mainstay", "DIST": f"{folder}/dist", "DPKG_DEB_COMPRESSOR_TYPE": "none"}
        subprocess.run([ROOT / "scripts/package.sh"], env=env, check=True, stdout=subprocess.DEVNULL)
        shutil.move(next(Path(folder).glob("dist/*.deb")), package)


def gather(srv: Path, names: list[str]) -> None:
    """The files that the guest has in /srv."""
    srv.mkdir()
    shutil.copy(HERE / "writers.sh", srv)
    pack(ROOT / os.environ.get("MAINSTAY_BINARY", "target/release/mainstay"), srv / "new.deb")
    if program := os.environ.get("MAINSTAY_LIMITS_TEST"):
        shutil.copy(program, srv / "limits")
    if "upgrade" in names:
        subprocess.run([ROOT / "tests/package/last-release.sh", srv / "old.deb"], check=True)


def attempt(case: Case, part: Callable[[Server], None], server: Server) -> bool:
    say(f"== {case.name}")
    try:
        server.install(case.package)
        part(server)
    except Failure as failure:
        print(f"FAILED {case.name}: {' '.join(str(failure).split())}", flush=True)
        with suppress(Failure):
            log = server.guest.run("journalctl -q -o short-iso", 120)
            (server.guest.work / f"{case.name}.log").write_text(log)
        return False
    return True


def run_cases(cases: list[Case], server: Server) -> int:
    """Returns how many have passed."""
    passed = 0
    for needs_reboot, neighbours in groupby(cases, lambda case: case.before_reboot is not None):
        ready = [case for case in neighbours if not case.before_reboot or attempt(case, case.before_reboot, server)]
        if needs_reboot and ready:
            server.guest.reboot()
        for case in ready:
            if attempt(case, case.check, server):
                print(f"PASSED {case.name}", flush=True)
                passed += 1
    return passed


def show_life() -> None:
    """scripts/test.sh kills a test that is silent for long. Each command and wait here has a limit of its own."""
    while True:
        time.sleep(300)
        say("still running")


def main() -> int:
    known = [case.name for case in CASES]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"{', '.join(known)} [default: all]")
    names = " ".join(parser.parse_args().cases).replace(",", " ").split() or known
    if unknown := [name for name in names if name not in known]:
        parser.error(f"unknown: {', '.join(unknown)}; choose from: {', '.join(known)}")
    if os.geteuid() != 0 or platform.machine() != "x86_64":
        print("SKIPPED the guest needs root and an x86-64 processor")
        return 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    cases = [case for case in CASES if case.name in names]
    print("CASES", *(case.name for case in cases), flush=True)
    image = Path(subprocess.check_output([HERE / "image.sh"], text=True).strip())
    work = Path(tempfile.mkdtemp(prefix="machine"))
    say(f"the guest's disks and console are in {work}; they stay if a case fails, with the guest's journal as CASE.log")
    threading.Thread(target=show_life, daemon=True).start()
    gather(work / "srv", names)
    guest = Guest(image, work)
    try:
        guest.boot()
        passed = run_cases(cases, Server(guest))
    finally:
        guest.cut_power()
    say(f"{passed} of {len(cases)} cases passed")
    if passed == len(cases):
        # ssh removes its own socket from there meanwhile.
        shutil.rmtree(work, ignore_errors=True)
    return int(passed < len(cases))


if __name__ == "__main__":
    sys.exit(main())
