"""What recovery costs in time and in bytes written, when one table of 10 MB has changed beside 30 cold ones.

It needs root, an otherwise idle disk, and 4.3 times the size in free space. Each work must take its fast path. After it, the changed table
and one cold table are compared, and all tables at the end. A work that fails is reported, and the others still run.
"""

import argparse
import random
import re
import shutil
import signal
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from common import BIN, Mainstay, pg, publish, run, same
from peers import USER, PgBackRest
from recovery_setup import (
    CLUSTER,
    COLD_TABLES,
    CopiedServer,
    Sql,
    change,
    checksum,
    connect,
    copy_cluster,
    file_system,
    frozen,
    load,
    until,
    written_bytes,
)

SIZES = [1, 10]
WORKS = ["backup", "table", "copy", "restore", "rewind"]
BACKUP = "next backup"
TABLE = "restore one table"
LATEST = "copy `--latest`"
COPIES = {"copy": (), LATEST: ("--latest",)}
VERIFIED = "copy `--latest`, until it is verified"
RESTORE = "restore in place"
OUTAGE = "outage of `--delta`"
REWIND = "rebuild a former primary"
REWIND_VERIFIED = "rebuild a former primary, until it is verified"
OURS = "Mainstay"
PEERS = {BACKUP: "pgBackRest, incremental", RESTORE: "pgBackRest `--delta`", OUTAGE: "pgBackRest `--delta`", REWIND: "`pg_rewind`"}
NOTE = (
    "Bytes are those that reached the device. Restores and rebuilds last until the server answers, also the peers'. "
    "The safety backup counts in the bytes, but not in the time, except in that of an outage."
)
FLAGS = ["--disable-task=schedule,self_backup,scrub,drill,bring_back", "--log=info,timings=debug"]
# A backup does not trust the time of a file that has just changed.
SETTLE_SECONDS = 3


@dataclass
class Cost:
    seconds: float = 0
    written: float = 0
    space: float = 0

    def __str__(self) -> str:
        return f"{self.seconds:.2f} s, {self.written / 1e6:,.0f} MB"


def median(costs: list[Cost]) -> Cost:
    return Cost(*(statistics.median(getattr(cost, name) for cost in costs) for name in ("seconds", "written", "space")))


def step_seconds(operation: Any) -> dict[str, float]:
    steps = [step for step in operation["steps"] if step["started_at"] and step["finished_at"]]
    return {s["name"]: (datetime.fromisoformat(s["finished_at"]) - datetime.fromisoformat(s["started_at"])).total_seconds() for s in steps}


class Bench:
    """One size on one file system. Each name in WORKS is a method that runs one round."""

    def __init__(self, stack: ExitStack, kind: str, gigabytes: float) -> None:
        self.stack = stack
        self.has_reflinks = kind == "xfs"
        self.costs: dict[tuple[str, str], list[Cost]] = defaultdict(list)
        self.directory = stack.enter_context(file_system(kind, gigabytes))
        self.m = stack.enter_context(Mainstay(self.directory, FLAGS))
        version = Path(pg("postgres")).parents[1].name
        self.m.cli("cluster", "create", CLUSTER, "--engine=postgres", "--version", version, "--no-auto-failover")
        self.sql = connect(self.m, CLUSTER)
        load(self.sql, self.directory, gigabytes)
        self.cold = checksum(self.sql, COLD_TABLES[0])
        self.saved = self.peer_saved = change(self.sql)
        self.peer = copy_cluster(self.m, f"{self.directory}/a")
        stack.callback(self.peer.remove)
        self.peer_replica: CopiedServer | None = None
        self.pgbackrest = PgBackRest(self.directory, self.peer)
        self.pgbackrest.backup()
        time.sleep(SETTLE_SECONDS)
        self.latest = self.m.cli("backup", "create", CLUSTER)

    @contextmanager
    def measure(self) -> Iterator[Cost]:
        until("no operation runs", lambda: all(operation["finished_at"] for operation in self.m.cli("operation", "list")))
        cost = Cost()
        written = written_bytes(self.directory)
        used = shutil.disk_usage(self.directory).used
        began = time.monotonic()
        yield cost
        cost.seconds = time.monotonic() - began
        cost.written = written_bytes(self.directory) - written
        cost.space = shutil.disk_usage(self.directory).used - used

    def command(self, kind: str, *args: str) -> tuple[Cost, Any]:
        """Returns the cost of a command, and the output of its operation."""
        with self.measure() as cost:
            self.m.cli(*args)
        operation = self.m.cli("operation", "show", self.m.operation(kind)["id"])
        steps = step_seconds(operation)
        print(f"  steps of {kind}:", ", ".join(f"{name} {seconds:.2f}" for name, seconds in steps.items() if seconds >= 0.05))
        cost.seconds -= steps.get("safety_backup", 0)
        return cost, operation["output"]

    def record(self, work: str, cost: Cost, of_peer: bool = False) -> None:
        who = PEERS[work] if of_peer else OURS
        self.costs[work, who].append(cost)
        print(f"{work}, {who}: {cost}", flush=True)

    def check(self, sql: Sql, hot: str) -> None:
        same("the changed table", checksum(sql, "hot"), hot)
        same("a cold table", checksum(sql, random.choice(COLD_TABLES)), self.cold)

    def check_delta(self, output: Any) -> None:
        delta = output.get("delta")
        same(f"most data was kept in {output}", bool(delta and delta["kept_bytes"] > delta["fetched_bytes"]), True)

    def backup(self) -> None:
        self.saved = change(self.sql)
        log = Path(self.m.dir, "up.log")
        logged = len(log.read_text())
        with self.measure() as cost:
            self.latest = self.m.cli("backup", "create", CLUSTER)
        for phase, took in re.findall(r"((?:backup|repository): .*) took=(\S+)", log.read_text()[logged:]):
            print(f"  {phase}: {took}")
        self.record(BACKUP, cost)
        self.peer_saved = change(self.peer.sql)
        with self.measure() as cost:
            figure = self.pgbackrest.backup()
        cost.seconds = figure["seconds"]
        self.record(BACKUP, cost, of_peer=True)

    def table(self) -> None:
        self.sql("drop table hot")
        cost, output = self.command("extract", "restore", "extract", self.latest["id"], "--table", "hot", "--to", CLUSTER, "--yes")
        same(f"the method in {output}", output["restored"]["method"], "partial")
        self.check(self.sql, self.saved)
        self.record(TABLE, cost)

    def copy(self) -> None:
        if not self.has_reflinks:
            return
        for work, flags in COPIES.items():
            present = change(self.sql)
            name = f"copy-{random.randrange(10**6)}"
            cost, output = self.command("copy_latest" if flags else "restore_new", "cluster", "copy", CLUSTER, "--new", name, *flags)
            try:
                if flags:
                    self.record(VERIFIED, self.until_verified(name, cost, output))
                self.check_delta(output)
                self.check(connect(self.m, name), present if flags else self.saved)
            finally:
                self.m.drop(name)
            self.record(work, cost)
        # The next copy begins with the newest backup.
        self.latest = self.m.cli("backup", "create", CLUSTER)
        self.saved = present

    def until_verified(self, name: str, copying: Cost, output: Any) -> Cost:
        same(f"nothing was fetched in {output}", output["delta"]["fetched_bytes"], 0)
        began = time.monotonic()
        while (copy := self.m.cli("cluster", "show", name)["copy"]).get("verification") == "pending":
            same("the problem of the verification", copy.get("verification_detail"), None)
            same("the verification ends within an hour", time.monotonic() - began < 3600, True)
            time.sleep(0.2)
        same(f"the verification of {copy}", copy.get("verification"), None)
        return Cost(copying.seconds + time.monotonic() - began, copying.written)

    def restore(self) -> None:
        if not self.has_reflinks:
            # A backup after a restore reads everything. The restore would otherwise make that one itself, before the outage.
            self.m.cli("backup", "create", CLUSTER)
        change(self.sql)
        kind, flags = ("restore_in_place", []) if self.has_reflinks else ("restore_delta", ["--delta"])
        cost, output = self.command(kind, "restore", "run", self.latest["id"], "--to", CLUSTER, "--yes", *flags)
        self.check_delta(output)
        self.check(self.sql, self.saved)
        self.record(RESTORE, cost)
        if flags:
            delta = output["delta"]
            same(f"most files were compared ahead in {delta}", delta["compared_ahead_bytes"] > delta["kept_bytes"] / 2, True)
            self.record(OUTAGE, Cost(output["away_seconds"], cost.written))
        change(self.peer.sql)
        with self.measure() as cost:
            self.peer.stop()
            alone = self.pgbackrest.restore_delta()
            self.peer.start()
            until("the peer has recovered", lambda: self.peer.sql("select pg_is_in_recovery()") == "f")
        print(f"  pgbackrest alone: {alone['seconds']:.2f}")
        self.check(self.peer.sql, self.peer_saved)
        self.record(RESTORE, cost, of_peer=True)
        if flags:
            self.record(OUTAGE, cost, of_peer=True)

    def rewind(self) -> None:
        replica = self.peer_replica or self.add_replicas()
        self.rewind_ours()
        self.rewind_peer(self.peer, replica)
        self.peer, self.peer_replica = replica, self.peer

    def add_replicas(self) -> CopiedServer:
        self.peer.stop()
        self.peer.configure()
        shutil.rmtree(self.pgbackrest.repo)
        replica = CopiedServer(self.peer.data, f"{self.directory}/b")
        self.stack.callback(replica.remove)
        replica.configure(self.peer)
        self.peer.start()
        replica.start()
        self.m.cli("node", "add", CLUSTER)
        return replica

    def check_replica(self, hot: str) -> None:
        sql = connect(self.m, CLUSTER, "read_only")
        position = self.sql("select pg_current_wal_flush_lsn()")
        until("the replica has caught up", lambda: sql(f"select pg_is_in_recovery() and pg_last_wal_replay_lsn() >= '{position}'") == "t")
        self.check(sql, hot)

    def statuses(self) -> set[str]:
        nodes = self.m.cli("cluster", "show", CLUSTER)["nodes"]
        return {"verifying" if node.get("verifying") else node["status"] for node in nodes}

    def rewind_ours(self) -> None:
        self.check_replica(change(self.sql))
        replica = next(node["name"] for node in self.m.cli("cluster", "show", CLUSTER)["nodes"] if node["role"] == "replica")
        promote = [BIN, "node", "promote", CLUSTER, replica, "--allow-data-loss", "--yes"]
        with frozen(self.m.data_of(CLUSTER)):
            until("the replica is promoted", lambda: subprocess.run(promote, env=self.m.env, capture_output=True).returncode == 0)
        hot = change(self.sql)
        cost, output = self.command("resync", "cluster", "resync", CLUSTER, "--rewind", "--yes")
        same(f"the methods in {output}", [node["method"] for node in output["rebuilt"]], ["rewind"])
        began = datetime.fromisoformat(self.m.operation("resync")["created_at"])
        until("the node is verified", lambda: "verifying" not in self.statuses())
        verified = Cost((datetime.now().astimezone() - began).total_seconds(), cost.written)
        same("the statuses of the nodes", self.statuses(), {"running"})
        self.check_replica(hot)
        self.record(REWIND, cost)
        self.record(REWIND_VERIFIED, verified)

    def rewind_peer(self, old: CopiedServer, new: CopiedServer) -> None:
        change(old.sql)
        new.catch_up(old)
        run(pg("pg_ctl"), "-D", old.data, "-m", "immediate", "stop", user=USER)
        new.sql("select pg_promote()")
        hot = change(new.sql)
        with self.measure() as cost:
            # pg_rewind reads the new timeline from the control file.
            new.sql("checkpoint")
            began = time.monotonic()
            run(pg("pg_rewind"), "-D", old.data, "--source-server", new.conninfo(), user=USER)
            print(f"  pg_rewind alone: {time.monotonic() - began:.2f}")
            old.configure(new)
            old.start()
            old.catch_up(new)
        self.check(old.sql, hot)
        self.record(REWIND, cost, of_peer=True)

    def compare_all(self) -> None:
        same("the cold tables", {checksum(self.sql, table) for table in COLD_TABLES}, {self.cold})

    def row(self, work: str) -> str:
        ours = self.costs[work, OURS]
        cost = median(ours)
        size = self.latest["data_bytes"]
        peer = ""
        ratios = [f"writes {cost.written / size:.1%} of the size"]
        if work in PEERS and (theirs := self.costs.get((work, PEERS[work]))):
            peer = f"{PEERS[work]}: {median(theirs)}"
            ratio = statistics.median(a.seconds / b.seconds for a, b in zip(ours, theirs, strict=False))
            ratios.append(f"{ratio:.2f} of the peer's time")
        if work in COPIES:
            ratios.append(f"takes {cost.space / size:z.1%} of the space")
        return f"| {work} | {cost} | {peer} | {'; '.join(ratios)} |"

    def run(self, works: list[str], rounds: int) -> list[str]:
        """Returns the failures."""
        failures = []
        for work, count in [*((work, rounds) for work in WORKS if work in works), ("compare_all", 1)]:
            began = time.monotonic()
            try:
                for _ in range(count):
                    getattr(self, work)()
            except (SystemExit, Exception) as error:
                failures.append(f"{work}: {error!r}")
                print("FAILED", failures[-1], Path(self.m.dir, "up.log").read_text()[-1500:], sep="\n")
            print(f"  {work} took {time.monotonic() - began:.0f} s in all", flush=True)
        return failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sizes", type=float, nargs="+", default=SIZES, metavar="GB")
    parser.add_argument("--file-systems", nargs="+", choices=["ext4", "xfs"], default=["ext4", "xfs"])
    parser.add_argument("--works", nargs="+", choices=WORKS, default=WORKS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", help="ignored; bench/run.sh gives it to every benchmark")
    parser.add_argument("--write", action="store_true", help="put the tables into docs/reference/benchmarks.md")
    args = parser.parse_args()
    # The servers and the loop device are removed then too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failures = []
    for kind in args.file_systems:
        seconds: dict[tuple[str, float], float] = {}
        for size in args.sizes:
            began = time.monotonic()
            with ExitStack() as stack:
                bench = Bench(stack, kind, size)
                print(f"\n{size:g} GB on {kind}, set up in {time.monotonic() - began:.0f} s", flush=True)
                failures += bench.run(args.works, args.rounds)
            lines = ["| work | Mainstay | peer | ratios |", "|---|---|---|---|", *(bench.row(w) for w, who in bench.costs if who == OURS)]
            title = f"Recovery of {bench.latest['data_bytes'] / 1e9:.1f} GB on {kind}"
            publish(f"recovery-{kind}-{size:g}gb" if size in SIZES else None, title, lines, f"Medians of {args.rounds} round(s). {NOTE}")
            for work in (TABLE, LATEST):
                if costs := bench.costs.get((work, OURS)):
                    seconds[work, size] = median(costs).seconds
                if (work, size) in seconds and (work, size / 10) in seconds:
                    print(f"{work}: {seconds[work, size] / seconds[work, size / 10]:.2f} times as long at ten times the size")
    if failures:
        raise SystemExit("\n".join(failures))


if __name__ == "__main__":
    main()
