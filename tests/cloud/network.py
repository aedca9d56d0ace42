"""Namespaces, the bridge between them, and their packet filters."""

import ctypes
import os
import subprocess
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parent / "host"
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
CLONE_NEWNET = 0x40000000


def run(*command: str | Path, text: str = "") -> str:
    done = subprocess.run(command, input=text, text=True, capture_output=True, env={"PATH": PATH}, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stderr}")
    return done.stdout


def ip(*lines: str) -> None:
    run("ip", "-batch", "-", text="\n".join(lines))


def isolate() -> None:
    """Call it before any thread starts: only the calling thread moves."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise SystemExit(f"cannot make a network namespace: {os.strerror(ctypes.get_errno())}")
    ip("link set lo up", "link add br0 address 02:00:00:00:00:01 type bridge", "address add 203.0.113.1/24 dev br0", "link set br0 up")
    # A bridge without ports has no carrier, and the kernel takes up to a second to notice the first one.
    ip("link add idle0 type veth peer name idle1", "link set idle0 master br0 up", "link set idle1 up")


@dataclass
class Rule:
    protocol: str  # or "all"
    ports: str | None
    networks: list[str]

    def nft(self, side: str) -> list[str]:
        what = "" if self.protocol == "all" else f"meta l4proto {self.protocol}" + (f" th dport {self.ports}" if self.ports else "")
        return [f"{'ip6' if ':' in each else 'ip'} {side} {ip_network(each, strict=False)} {what} accept" for each in self.networks]


@dataclass
class Filter:
    """None lets everything through."""

    inbound: list[Rule] | None = None
    outbound: list[Rule] | None = None

    def nft(self) -> str:
        lines = ["table inet provider", "delete table inet provider", "table inet provider {"]
        for hook, device, side, rules in ("input", "iif", "saddr", self.inbound), ("output", "oif", "daddr", self.outbound):
            lines += [f"chain {hook} {{ type filter hook {hook} priority -10; policy {'accept' if rules is None else 'drop'};"]
            lines += ["ct state established,related accept", f"{device} lo accept"]
            lines += [*(line for rule in rules or [] for line in rule.nft(side)), "}"]
        return "\n".join([*lines, "}\n"])


class Namespace:
    """Its processes end when it is closed, and also if the mock is killed."""

    def __init__(self) -> None:
        # bash is the first process, as it collects the exit status of orphans.
        command = ["unshare", "--net", "--uts", "--pid", "--fork", "--mount-proc", "bash", "-c", "echo; read -r _"]
        self.holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={"PATH": PATH}, start_new_session=True)
        self.pid = self.holder.pid
        if not (self.holder.stdout and self.holder.stdout.readline()):
            raise RuntimeError("cannot make namespaces")

    def run(self, *command: str | Path, text: str = "") -> None:
        run("nsenter", f"--target={self.pid}", "--net", "--mount", "--uts", *command, text=text)

    def ip(self, *lines: str) -> None:
        self.run("ip", "-batch", "-", text="\n".join(lines))

    def plug(self, address: str) -> None:
        ip(f"link add v{address.rpartition('.')[2]} up master br0 type veth peer name eth0 netns {self.pid}")
        self.ip("link set lo up", f"address add {address}/24 dev eth0", "link set eth0 up")

    def translate(self, address: str, inner: "Namespace") -> None:
        """Makes this the router of `inner`, which cannot reach itself at `address`."""
        net = f"10.99.{address.rpartition('.')[2]}"
        self.plug(address)
        self.ip(f"link add eth1 up type veth peer name eth0 netns {inner.pid}", f"address add {net}.1/24 dev eth1")
        inner.ip("link set lo up", f"address add {net}.2/24 dev eth0", "link set eth0 up", f"route add default via {net}.1")
        rules = f"""table ip router {{
            chain inward {{ type nat hook prerouting priority -100; iifname eth0 ip daddr {address} dnat to {net}.2; }}
            chain outward {{ type nat hook postrouting priority 100; oifname eth0 snat to {address}; }}
            chain own {{ type filter hook input priority 0; policy drop; }}
        }}\n"""
        self.run("sh", "-ec", "echo 1 >/proc/sys/net/ipv4/ip_forward; nft -f -", text=rules)

    def close(self) -> None:
        if self.holder.returncode is None:
            self.holder.communicate()
