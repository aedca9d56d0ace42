"""A Debian server in QEMU, under software emulation. It reaches nothing; only its SSH port is open, on 127.0.0.1."""

import json
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

# Seconds for one command or one wait. Emulation on busy cores is dozens of times slower than a server.
TIMEOUT = 1200
# With random addresses, the emulator would translate each program anew whenever it starts.
KERNEL_OPTIONS = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet net.ifnames=0 panic=-1 no_timer_check tsc=reliable"
KERNEL_OPTIONS += " norandmaps mitigations=off init_on_alloc=0 audit=0 cryptomgr.notests"
STARTED = time.monotonic()


class Failure(Exception):
    """A case cannot go on. The message says why."""


def say(text: str) -> None:
    print(f"{time.monotonic() - STARTED:5.0f} s  {text}", flush=True)


def expect(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failure(otherwise)


def until(what: str, look: Callable[[], object], seconds: float = TIMEOUT) -> None:
    say(f"waiting until {what}")
    end, pause = time.monotonic() + seconds, 2
    while True:
        is_late, last = time.monotonic() > end, ""
        try:
            if look():
                return
        except Failure as failure:
            last = f": {failure}"
        expect(not is_late, f"waited {seconds:.0f} s in vain until {what}{last}")
        # Each look takes the guest's only processor from what is awaited.
        time.sleep(pause := min(pause + 1, 15))


class Guest:
    """The disks are in `work`: the system, one for data, and one with the files of `work/srv`."""

    def __init__(self, image: Path, work: Path) -> None:
        self.image, self.work, self.port = image, work, 0
        self.emulator: subprocess.Popen[bytes] | None = None
        for command in (
            ["qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", str(image / "system.raw"), "system.qcow2"],
            ["mkfs.ext4", "-q", "-E", "lazy_itable_init=0", "data.raw", "8G"],
            ["mkfs.ext4", "-q", "-O", "^has_journal", "-d", "srv", "srv.raw", "2G"],
        ):
            subprocess.run(command, cwd=work, check=True, stdout=subprocess.DEVNULL)

    def boot(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        command = ["qemu-system-x86_64", "-accel", "tcg", "-cpu", "Westmere", "-m", "3072", "-nodefaults", "-no-reboot"]
        # While the guest works, its clock counts a nanosecond for each instruction. So busy cores here trip no timeout there.
        command += ["-icount", "shift=0"]
        command += ["-display", "none", "-chardev", "file,id=console,path=console.log,append=on", "-serial", "chardev:console"]
        command += ["-kernel", str(self.image / "kernel"), "-device", "virtio-rng-pci"]
        command += ["-append", KERNEL_OPTIONS]
        command += ["-nic", f"user,model=virtio-net-pci,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:{self.port}-:22"]
        # What the guest has written to a disk outlives the emulator without a sync of this machine.
        command += ["-drive", "file=system.qcow2,format=qcow2,if=none,id=system,cache=unsafe", "-device", "nvme,drive=system,serial=1"]
        for disk in ("data.raw", "srv.raw"):
            command += ["-drive", f"file={disk},format=raw,if=virtio,cache=unsafe"]
        emulator = self.emulator = subprocess.Popen(command, cwd=self.work, stdin=subprocess.DEVNULL)
        until("the guest has booted", lambda: emulator.poll() is not None or self.succeeds("true"))
        expect(emulator.poll() is None, f"the emulator ended; see {self.work}/console.log")

    def cut_power(self) -> None:
        if self.emulator:
            self.emulator.kill()
            self.emulator.wait()

    def reboot(self) -> None:
        # The connection may end before the command does.
        with suppress(Failure):
            self.run("systemctl reboot")
        until("the guest has shut down", lambda: self.emulator and self.emulator.poll() is not None)
        self.boot()

    def run(self, script: str, seconds: float = TIMEOUT) -> str:
        """Runs a script as root, and returns what it prints. It fails with its first command that does."""
        options = ["BatchMode=yes", "IdentitiesOnly=yes", "IdentityAgent=none", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null"]
        options += ["LogLevel=ERROR", "ConnectTimeout=30", "ControlMaster=auto", "ControlPersist=600", f"ControlPath={self.work}/%p"]
        ssh = ["ssh", "-F", "/dev/null", "-i", str(self.image / "key"), "-p", str(self.port), *(f"-o{option}" for option in options)]
        # Debian's own `psql` is a script that looks for this one, which takes longer than most queries.
        text = f"set -e; PATH=$(echo /usr/lib/postgresql/*/bin):$PATH; {{\n{script}\n}} </dev/null"
        try:
            ran = subprocess.run([*ssh, "root@127.0.0.1", "bash"], input=text, capture_output=True, errors="replace", timeout=seconds)
        except subprocess.TimeoutExpired:
            raise Failure(f"`{script}` did not end within {seconds:.0f} s") from None
        expect(ran.returncode == 0, f"`{script}` exited with {ran.returncode}: {(ran.stdout + ran.stderr).strip()[-1000:]}")
        return ran.stdout.strip()

    def within_a_minute(self, what: str, look: Callable[[], object]) -> None:
        """By the guest's clock."""
        say(f"waiting until {what}")
        end = int(self.run("echo $EPOCHSECONDS")) + 60
        while not look():
            expect(int(self.run("sleep 3; echo $EPOCHSECONDS")) < end, f"waited a minute in vain until {what}")

    def succeeds(self, script: str) -> bool:
        return self.run(f"if {script}; then echo yes; fi").endswith("yes")

    def mainstay(self, arguments: str) -> Any:
        return json.loads(self.run(f"mainstay {arguments} -o json") or "null")
