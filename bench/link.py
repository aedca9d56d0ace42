"""Bytes on the link to another host, for backups and a restore of PostgreSQL. The hosts are network namespaces, so this needs root."""

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from backup import changes, fill
from common import BIN, Scratch, arguments, pg, publish, run, same
from namespaces import A, B, Hosts, isolate, until

DIGEST = "select count(*), sum(hashtext(t::text)) from pgbench_accounts t"


class Installation:
    def __init__(self, hosts: Hosts) -> None:
        self.hosts = hosts
        hosts.start(A, BIN, "up", "--data-dir", "a", "--host-address", A)
        until("Mainstay runs", lambda: self.cli("host", "list"))
        token = self.cli("host", "token")["token"]
        run(*hosts.on(B, BIN, "agent", "join", "--server", A, "--token", token, "--name", "b", "--data-dir", f"{hosts.dir}/b"))
        hosts.start(B, BIN, "agent", "run", "--data-dir", "b")
        until("the host answers", lambda: self.cli("host", "show", "b")["status"] == "ready")
        # A drained host gets no nodes, also none of a restore.
        self.cli("host", "drain", os.uname().nodename)
        self.cli("cluster", "create", "shop", "--engine", "postgres")

    def cli(self, *args: str) -> Any:
        return json.loads(run(BIN, "--data-dir", f"{self.hosts.dir}/a", *args, "--output", "json"))

    def client(self, program: str, *args: str, cluster: str = "shop") -> str:
        login = self.cli("cluster", "credentials", cluster)
        keys = {"PGHOST": "host", "PGPORT": "port", "PGUSER": "user", "PGPASSWORD": "password", "PGDATABASE": "database"}
        return str(run(pg(program), *args, env=os.environ | {name: str(login[key]) for name, key in keys.items()})).strip()

    def psql(self, sql: str) -> str:
        return self.client("psql", "-Atqc", sql)

    def link_bytes(self) -> int:
        """Both directions, with the headers of TLS and TCP."""
        counters = Path(f"/proc/{self.hosts.pids[B]}/net/dev").read_text().partition("eth0:")[2].split()
        return int(counters[0]) + int(counters[8])

    def measure(self, work: Callable[[], Any]) -> tuple[int, Any]:
        before = self.link_bytes()
        result = work()
        return self.link_bytes() - before, result


def rows_of(kind: str, scale: int, m: Installation) -> list[str]:
    def row(step: str, data: int, stored: int, link: int) -> str:
        return f"| {kind} | {step} | {data / 1e6:.0f} | {stored / 1e6:.1f} | {link / 1e6:.1f} | {link / stored:.2f} |"

    fill(kind, scale, lambda *args: m.client("pgbench", *args), m.psql)
    digest = m.psql(DIGEST)
    link, full = m.measure(lambda: m.cli("backup", "create", "shop"))
    stored = full["copies"][0]["added_bytes"]
    rows = [row("first backup", full["data_bytes"], stored, link)]
    m.psql(changes(m.psql)[1][1])
    link, later = m.measure(lambda: m.cli("backup", "create", "shop"))
    rows.append(row("next backup", later["data_bytes"], later["copies"][0]["added_bytes"], link))
    link, _ = m.measure(lambda: m.cli("restore", "run", full["id"], "--new", "copy", "--yes"))
    same("restored rows", m.client("psql", "-Atqc", DIGEST, cluster="copy"), digest)
    return [*rows, row("restore of the first", full["data_bytes"], stored, link)]


def main() -> None:
    scale = arguments(rounds=1, scale=10).scale
    isolate()
    lines = ["| data | step | size, MB | stored, MB | on the link, MB | link / stored |", "|---|---|---|---|---|---|"]
    for kind in ("pages", "events", "random"):
        with Scratch() as scratch:
            hosts = Hosts(scratch)
            try:
                lines += rows_of(kind, scale, Installation(hosts))
            finally:
                hosts.end()
    publish("PostgreSQL on another host", lines, f"One round at scale {scale}.")


if __name__ == "__main__":
    main()
