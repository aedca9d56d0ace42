"""Three hosts on this machine: network namespaces without a way out. They need root."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from common import run

A, B, C = HOSTS = ["10.77.0.1", "10.77.0.2", "10.77.0.3"]


def until(what: str, holds: Callable[[], object], ignored: tuple[type[Exception], ...] = ()) -> None:
    not_yet: tuple[type[BaseException], ...] = (SystemExit, *ignored)
    end = time.monotonic() + 180
    while True:
        try:
            if holds():
                return
        except not_yet:
            pass
        if time.monotonic() > end:
            raise SystemExit(f"not within 180 s: {what}")
        time.sleep(0.3)


def has_own_network(pid: int) -> bool:
    return os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net")


class Hosts:
    """This process is on the first one."""

    def __init__(self, scratch: str) -> None:
        self.dir, self.pids, self.children = scratch, {A: os.getpid()}, list[subprocess.Popen[bytes]]()
        for address in (B, C):
            self.children.append(subprocess.Popen(["unshare", "--net", "sleep", "infinity"]))
            pid = self.pids[address] = self.children[-1].pid
            until("a namespace", partial(has_own_network, pid))
            self.ip(A, f"link add to{pid} master br0 up type veth peer name eth0 netns {pid}")
            for words in (f"address add {address}/24 dev eth0", "link set eth0 up", "link set lo up"):
                self.ip(address, words)

    def on(self, host: str, *argv: str) -> list[str]:
        return ["nsenter", f"--net=/proc/{self.pids[host]}/ns/net", *argv]

    def ip(self, host: str, words: str) -> None:
        run(*self.on(host, "ip", *words.split()))

    def start(self, host: str, *argv: str) -> None:
        with open(f"{self.dir}/{host}.log", "ab") as log:
            self.children.append(subprocess.Popen(self.on(host, *argv), stdout=log, stderr=log, cwd=self.dir))

    def kill(self, hosts: list[str], names: tuple[str, ...] = ()) -> None:
        namespaces = [os.readlink(f"/proc/{self.pids[host]}/ns/net") for host in hosts]
        for process in Path("/proc").glob("[0-9]*"):
            try:
                is_meant = not names or (process / "comm").read_text().strip() in names
                if is_meant and os.readlink(process / "ns/net") in namespaces and int(process.name) != os.getpid():
                    os.kill(int(process.name), signal.SIGKILL)
            except OSError:
                pass

    def end(self) -> None:
        self.kill(HOSTS)
        for child in self.children:
            child.wait()
        self.kill([A])


def isolate() -> None:
    """Starts this program again, as the first host."""
    if "IN_NAMESPACE" not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], {**os.environ, "IN_NAMESPACE": "1"})
    for words in ("link set lo up", "link add br0 up type bridge", f"address add {A}/24 dev br0"):
        run("ip", *words.split())
