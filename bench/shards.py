"""From three shards to four, each with a replica, against `valkey-cli --cluster reshard`.

Mainstay's time is that of the whole command, with its backup and the new nodes. The peer's is that of the move alone.
"""

import os
import subprocess
import time
from contextlib import ExitStack
from itertools import cycle, islice
from pathlib import Path

from common import ROOT, Mainstay, Scratch, address, arguments, run, same, table

VALKEY = Path(ROOT, ".deps/valkey").resolve()
CLI = str(VALKEY / "usr/bin/valkey-cli")
KEYS = 100_000
PORTS = range(7001, 7009)


def fill(primaries: list[list[str]], env: dict[str, str] | None = None) -> None:
    """Each primary refuses the keys of the others."""
    commands = "".join(f"SET key:{n} {n:0100}\r\n" for n in range(KEYS))
    for primary in primaries:
        run(CLI, *primary, "--pipe", stdin=commands, env=env, check=False)


def with_mainstay(m: Mainstay) -> float:
    m.cli("cluster", "create", "cache", "--engine", "valkey", "--shards", "3", "--replicas", "1")
    login, nodes = m.cli("cluster", "credentials", "cache"), m.cli("node", "list", "cache")
    primaries = [["-h", login["host"], "-p", str(node["port"]), "--user", login["user"]] for node in nodes if node["role"] == "primary"]
    fill(primaries, {**os.environ, "REDISCLI_AUTH": login["password"]})
    seconds, shards = m.timed("cluster", "shards", "cache", "--set", "4")
    same("keys", sum(shard["keys"] for shard in shards), KEYS)
    m.drop("cache")
    return float(seconds)


def wait_for_agreement(nodes: list[str]) -> None:
    deadline = time.monotonic() + 60
    checks = (run(CLI, "--cluster", "check", node, check=False) for node in cycle(nodes))
    while not all("ERR" not in said and said.count("slots:") == len(nodes) for said in islice(checks, len(nodes))):
        if time.monotonic() > deadline:
            raise SystemExit("the peer's nodes do not agree")
        time.sleep(0.2)


def with_cli() -> float:
    host = address()
    nodes, at = [f"{host}:{port}" for port in PORTS], [["-h", host, "-p", str(port)] for port in PORTS]
    with Scratch() as scratch, ExitStack() as servers:
        for port in PORTS:
            Path(scratch, str(port)).mkdir()
            settings = f"bind {host}\nport {port}\ndir {scratch}/{port}\ncluster-enabled yes\ncluster-announce-ip {host}\nappendonly yes\n"
            Path(scratch, f"{port}.conf").write_text(f"{settings}protected-mode no\nrepl-diskless-sync-delay 0\nlogfile log\n")
            server = servers.enter_context(subprocess.Popen([VALKEY / "usr/bin/valkey-server", f"{scratch}/{port}.conf"]))
            servers.callback(server.kill)
        time.sleep(1)
        run(CLI, "--cluster", "create", *nodes[:6], "--cluster-replicas", "1", "--cluster-yes")
        wait_for_agreement(nodes[:6])
        run(CLI, "--cluster", "add-node", nodes[6], nodes[0])
        target = run(CLI, *at[6], "CLUSTER", "MYID").strip()
        wait_for_agreement(nodes[:7])
        run(CLI, "--cluster", "add-node", nodes[7], nodes[6], "--cluster-slave", "--cluster-master-id", target)
        wait_for_agreement(nodes)
        fill(at[:3])
        began = time.monotonic()
        move = ["--cluster-from", "all", "--cluster-to", target, "--cluster-slots", "4096", "--cluster-yes"]
        run(CLI, "--cluster", "reshard", nodes[0], *move)
        seconds = time.monotonic() - began
        same("keys", sum(int(run(CLI, *primary, "DBSIZE")) for primary in [*at[:3], at[6]]), KEYS)
        return seconds


def main() -> None:
    a = arguments(3)
    os.environ["MAINSTAY_ENGINE_DIRS"] = str(VALKEY)
    with Mainstay() as m:
        ours, theirs = zip(*((with_mainstay(m), with_cli()) for _ in range(a.rounds)), strict=True)
    table(f"Three shards to four, {KEYS:,} keys, seconds", {"Mainstay": ours, "valkey-cli --cluster reshard": theirs})


main()
