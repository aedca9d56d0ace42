"""Throughput through the endpoint, beside HAProxy in TCP mode in front of the same node."""

import os
import random
import re
import socket
import statistics
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from common import Mainstay, Scratch, arguments, free_port, pg, publish, run
from namespaces import until

Address = tuple[str, int]
Login = dict[str, str]
# Many short rounds, as the speed of a machine drifts.
SECONDS = 1


@contextmanager
def haproxy(node: Address) -> Iterator[Address]:
    port = free_port()
    with Scratch() as scratch:
        lines = ["defaults", "mode tcp", *(f"timeout {kind} 60s" for kind in ("connect", "client", "server"))]
        lines += ["listen database", f"bind 127.0.0.1:{port}", f"server node {node[0]}:{node[1]}", ""]
        Path(scratch, "config").write_text("\n".join(lines))
        # Like the gateway, it has a session of its own: the scheduler shares the processors between sessions.
        with subprocess.Popen(["/usr/sbin/haproxy", "-q", "-f", f"{scratch}/config"], start_new_session=True) as process:
            try:
                until("HAProxy listens", lambda: socket.create_connection(("127.0.0.1", port)), (OSError,))
                yield "127.0.0.1", port
            finally:
                process.terminate()


def number(pattern: str, text: str) -> float:
    found = re.search(pattern, text, re.MULTILINE)
    if not found:
        raise SystemExit(f"no result in: {text}")
    return float(found[1])


def pgbench(login: Login, flags: str, at: Address) -> float:
    env = os.environ | {"PGPASSWORD": login["password"], "PGSSLMODE": "disable"}
    target = ["-h", at[0], "-p", str(at[1]), "-U", login["user"], login["database"]]
    return number(r"^tps = ([\d.]+)", run(pg("pgbench"), "-n", "-T", str(SECONDS), *flags.split(), *target, env=env))


def redis_benchmark(login: Login, flags: str, at: Address) -> float:
    target = ["-h", at[0], "-p", str(at[1]), "--user", login["user"], "-a", login["password"]]
    return number(r'^"[^"]+","([\d.]+)"', run("redis-benchmark", *target, "--csv", *flags.split()).splitlines()[-1])


def compare(m: Mainstay, cluster: str, load: Callable[[Login, str, Address], float], all_flags: list[str], rounds: int) -> Iterator[str]:
    login, node = m.cli("cluster", "credentials", cluster), m.cli("cluster", "show", cluster)["nodes"][0]
    endpoint, direct = (login["host"], login["port"]), (node["address"], node["port"])
    with haproxy(direct) as peer:
        for flags in all_flags:
            measure = partial(load, login, flags)
            rates = [{at: measure(at) for at in random.sample([endpoint, peer], 2)} for _ in range(rounds)]
            ratios = [rate[endpoint] / rate[peer] for rate in rates]
            ours, theirs = (statistics.median(rate[at] for rate in rates) for at in (endpoint, peer))
            ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            yield f"| `{load.__name__.replace('_', '-')} {flags}` | {ours:,.0f} | {theirs:,.0f} | {ratio} |"


def main() -> None:
    a = arguments(rounds=15, scale=5)
    lines = ["| | Mainstay | HAProxy | Mainstay / HAProxy |", "|---|---|---|---|"]
    with Mainstay() as m:
        m.cli("cluster", "create", "sql", "--engine", "postgres")
        m.cli("cluster", "create", "cache", "--engine", "redis")
        m.pgbench("sql", "-i", "-q", "-s", str(a.scale))
        lines += compare(m, "sql", pgbench, ["-S -M prepared -c 16", "-S -c 1"], a.rounds)
        loads = ["-t lrange_100 -n 20000", "-t get -n 40000", "-t get -P 16 -n 500000"]
        lines += compare(m, "cache", redis_benchmark, loads, a.rounds)
    publish("Requests a second, without TLS", lines, f"Medians of {a.rounds} rounds.")


if __name__ == "__main__":
    main()
