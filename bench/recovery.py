"""What recovery costs in time and in bytes written, when one table of 10 MB has changed beside 30 cold ones.

It needs root, an otherwise idle disk, and 5 times the size in free space, or 7.5 times with --against. Each work must take its fast path.
After it, the changed table and one cold table are compared, and all tables at the end. A work that fails is reported, and the others
still run.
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

from common import (
    MOST_MEMORY,
    OURS,
    Mainstay,
    builds,
    describe_steps,
    installations,
    parser,
    pg,
    publish,
    run,
    same,
    shuffled,
    step_seconds,
)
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
    create_cluster,
    file_system,
    frozen,
    is_idle,
    load,
    until,
    written_bytes,
)

SIZES = [1, 10]
WORKS = ["backup", "table", "copy", "restore", "full", "rewind"]
FULL = "first backup to a storage"
BACKUP = "next backup"
TABLE = "restore one table"
LATEST = "copy `--latest`"
COPIES = {"copy": (), LATEST: ("--latest",)}
VERIFIED = "copy `--latest`, until it is verified"
RESTORE = "restore in place"
OUTAGE = "outage of `--delta`"
REWIND = "rebuild a former primary"
REWIND_VERIFIED = "rebuild a former primary, until it is verified"
PEERS = {
    FULL: "pgBackRest, full",
    BACKUP: "pgBackRest, incremental",
    RESTORE: "pgBackRest `--delta`",
    OUTAGE: "pgBackRest `--delta`",
    REWIND: "`pg_rewind`",
}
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


def check(sql: Sql, hot: str, cold: str) -> None:
    same("the changed table", checksum(sql, "hot"), hot)
    same("a cold table", checksum(sql, random.choice(COLD_TABLES)), cold)


class Meter:
    """The costs on one file system, by work and contestant."""

    def __init__(self, directory: str, servers: dict[str, Mainstay]) -> None:
        self.directory = directory
        self.servers = servers
        self.costs: dict[tuple[str, str], list[Cost]] = defaultdict(list)

    @contextmanager
    def measure(self) -> Iterator[Cost]:
        until("no operation runs", lambda: all(is_idle(m) for m in self.servers.values()))
        cost = Cost()
        written = written_bytes(self.directory)
        used = shutil.disk_usage(self.directory).used
        began = time.monotonic()
        yield cost
        cost.seconds = time.monotonic() - began
        cost.written = written_bytes(self.directory) - written
        cost.space = shutil.disk_usage(self.directory).used - used

    def record(self, work: str, who: str, cost: Cost) -> None:
        self.costs[work, who].append(cost)
        print(f"{work}, {who}: {cost}", flush=True)


class Build:
    """One build of Mainstay. Each name in WORKS is a method that runs one round."""

    def __init__(self, meter: Meter, name: str, has_reflinks: bool, gigabytes: float) -> None:
        self.meter = meter
        self.name = name
        self.m = meter.servers[name]
        self.has_reflinks = has_reflinks
        create_cluster(self.m, CLUSTER)
        self.sql = connect(self.m, CLUSTER)
        load(self.sql, meter.directory, gigabytes)
        self.cold = checksum(self.sql, COLD_TABLES[0])
        self.saved = change(self.sql)
        self.latest: Any = None

    def command(self, kind: str, *args: str) -> tuple[Cost, Any]:
        """Returns the cost of a command, and the output of its operation."""
        with self.meter.measure() as cost:
            self.m.cli(*args)
        operation = self.m.cli("operation", "show", self.m.operation(kind)["id"])
        print(f"  steps of {kind}: {describe_steps(operation['steps'])}")
        cost.seconds -= step_seconds(operation["steps"]).get("safety_backup", 0)
        return cost, operation["output"]

    def record(self, work: str, cost: Cost) -> None:
        self.meter.record(work, self.name, cost)
        print(f"  peak memory so far: {self.m.peak_memory() / 1e6:.0f} MB")

    def check(self, sql: Sql, hot: str) -> None:
        check(sql, hot, self.cold)

    def check_delta(self, output: Any) -> None:
        delta = output.get("delta")
        same(f"most data was kept in {output}", bool(delta and delta["kept_bytes"] > delta["fetched_bytes"]), True)

    def backup(self) -> None:
        self.saved = change(self.sql)
        log = Path(self.m.dir, "up.log")
        logged = len(log.read_text())
        with self.meter.measure() as cost:
            self.latest = self.m.cli("backup", "create", CLUSTER)
        for phase, took in re.findall(r"((?:backup|repository): .*) took=(\S+)", log.read_text()[logged:]):
            print(f"  {phase}: {took}")
        self.record(BACKUP, cost)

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

    def full(self) -> None:
        storage = f"empty-{random.randrange(10**6)}"
        self.m.cli("storage", "add", storage, "--kind", "local", "--path", f"{self.meter.directory}/{storage}")
        with self.meter.measure() as cost:
            self.m.cli("backup", "create", CLUSTER, "--storage", storage)
        self.record(FULL, cost)

    def check_replica(self, hot: str) -> None:
        sql = connect(self.m, CLUSTER, "read_only")
        position = self.sql("select pg_current_wal_flush_lsn()")
        until("the replica has caught up", lambda: sql(f"select pg_is_in_recovery() and pg_last_wal_replay_lsn() >= '{position}'") == "t")
        self.check(sql, hot)

    def statuses(self) -> set[str]:
        nodes = self.m.cli("cluster", "show", CLUSTER)["nodes"]
        return {"verifying" if node.get("verifying") else node["status"] for node in nodes}

    def rewind(self) -> None:
        if len(self.m.cli("cluster", "show", CLUSTER)["nodes"]) == 1:
            self.m.cli("node", "add", CLUSTER)
        self.check_replica(change(self.sql))
        replica = next(node["name"] for node in self.m.cli("cluster", "show", CLUSTER)["nodes"] if node["role"] == "replica")
        promote = [self.m.program, "node", "promote", CLUSTER, replica, "--allow-data-loss", "--yes"]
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

    def compare_all(self) -> None:
        same("the cold tables", {checksum(self.sql, table) for table in COLD_TABLES}, {self.cold})


class Peer:
    """pgBackRest and pg_rewind, on a copy of a build's files. It has a method for each of the WORKS that they can do."""

    def __init__(self, stack: ExitStack, source: Build) -> None:
        self.stack = stack
        self.meter = source.meter
        self.cold = source.cold
        self.saved = source.saved
        self.server = copy_cluster(source.m, f"{self.meter.directory}/a")
        stack.callback(self.server.remove)
        self.replica: CopiedServer | None = None
        self.pgbackrest = PgBackRest(self.meter.directory, self.server)
        self.pgbackrest.backup()

    def record(self, work: str, cost: Cost) -> None:
        self.meter.record(work, PEERS[work], cost)

    def backup(self) -> None:
        self.saved = change(self.server.sql)
        with self.meter.measure() as cost:
            figure = self.pgbackrest.backup()
        cost.seconds = figure["seconds"]
        self.record(BACKUP, cost)

    def restore(self) -> None:
        change(self.server.sql)
        with self.meter.measure() as cost:
            self.server.stop()
            alone = self.pgbackrest.restore_delta()
            self.server.start()
            until("the peer has recovered", lambda: self.server.sql("select pg_is_in_recovery()") == "f")
        print(f"  pgbackrest alone: {alone['seconds']:.2f}")
        check(self.server.sql, self.saved, self.cold)
        self.record(RESTORE, cost)
        self.record(OUTAGE, cost)

    def full(self) -> None:
        self.pgbackrest.full = None
        with self.meter.measure() as cost:
            figure = self.pgbackrest.backup()
        cost.seconds = figure["seconds"]
        self.record(FULL, cost)

    def add_replica(self) -> CopiedServer:
        self.server.stop()
        self.server.configure()
        shutil.rmtree(self.pgbackrest.repo)
        replica = CopiedServer(self.server.data, f"{self.meter.directory}/b")
        self.stack.callback(replica.remove)
        replica.configure(self.server)
        self.server.start()
        replica.start()
        return replica

    def rewind(self) -> None:
        old, new = self.server, self.replica or self.add_replica()
        change(old.sql)
        new.catch_up(old)
        run(pg("pg_ctl"), "-D", old.data, "-m", "immediate", "stop", user=USER)
        new.sql("select pg_promote()")
        hot = change(new.sql)
        with self.meter.measure() as cost:
            # pg_rewind reads the new timeline from the control file.
            new.sql("checkpoint")
            began = time.monotonic()
            run(pg("pg_rewind"), "-D", old.data, "--source-server", new.conninfo(), user=USER)
            print(f"  pg_rewind alone: {time.monotonic() - began:.2f}")
            old.configure(new)
            old.start()
            old.catch_up(new)
        check(old.sql, hot, self.cold)
        self.record(REWIND, cost)
        self.server, self.replica = new, old


class Bench:
    """One size on one file system."""

    def __init__(self, stack: ExitStack, options: argparse.Namespace, kind: str, gigabytes: float) -> None:
        directory = stack.enter_context(file_system(kind, gigabytes * len(builds(options))))
        self.meter = Meter(directory, stack.enter_context(installations(options, directory, FLAGS)))
        self.builds = {name: Build(self.meter, name, kind == "xfs", gigabytes) for name in self.meter.servers}
        self.peer = Peer(stack, self.builds[OURS])
        time.sleep(SETTLE_SECONDS)
        for build in self.builds.values():
            build.latest = build.m.cli("backup", "create", CLUSTER)

    def size(self) -> int:
        return int(self.builds[OURS].latest["data_bytes"])

    def row(self, work: str) -> str:
        ours = self.meter.costs[work, OURS]
        cost = median(ours)
        others = []
        ratios = [f"writes {cost.written / self.size():.1%} of the size"]
        for who in [PEERS.get(work, ""), *self.builds]:
            if who != OURS and (theirs := self.meter.costs.get((work, who))):
                others.append(f"{who}: {median(theirs)}")
                ratio = statistics.median(a.seconds / b.seconds for a, b in zip(ours, theirs, strict=False))
                ratios.append(f"{ratio:.2f} of the {'other build' if who in self.builds else 'peer'}'s time")
        if work in COPIES:
            ratios.append(f"takes {cost.space / self.size():z.1%} of the space")
        return f"| {work} | {cost} | {'; '.join(others)} | {'; '.join(ratios)} |"

    def run(self, works: list[str], rounds: int) -> list[str]:
        """Returns the failures."""
        failures = []
        for work, count in [*((work, rounds) for work in WORKS if work in works), ("compare_all", 1)]:
            began = time.monotonic()
            current = ""
            try:
                for _ in range(count):
                    for name, contestant in shuffled({**self.builds, "the peer": self.peer}):
                        if hasattr(contestant, work):
                            current = name
                            getattr(contestant, work)()
            except (SystemExit, Exception) as error:
                failures.append(f"{work}, {current}: {error!r}")
                log = Path(self.builds[current].m.dir, "up.log").read_text()[-1500:] if current in self.builds else ""
                print("FAILED", failures[-1], log, sep="\n")
            print(f"  {work} took {time.monotonic() - began:.0f} s in all", flush=True)
        return failures


def main() -> None:
    options = parser(rounds=3, against=True, sizes=SIZES, description=__doc__)
    options.add_argument("--file-systems", nargs="+", choices=["ext4", "xfs"], default=["ext4", "xfs"])
    options.add_argument("--works", nargs="+", choices=WORKS, default=WORKS)
    args = options.parse_args()
    # The servers and the loop device are removed then too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failures = []
    for kind in args.file_systems:
        seconds: dict[tuple[str, float], float] = {}
        for size in args.sizes:
            began = time.monotonic()
            with ExitStack() as stack:
                bench = Bench(stack, args, kind, size)
                print(f"\n{size:g} GB on {kind}, set up in {time.monotonic() - began:.0f} s", flush=True)
                failures += bench.run(args.works, args.rounds)
                memory = bench.builds[OURS].m.peak_memory()
            if memory > MOST_MEMORY:
                failures.append(f"Mainstay used {memory / 1e6:.0f} MB, more than {MOST_MEMORY / 1e6:.0f} MB")
            rows = [bench.row(work) for work, who in bench.meter.costs if who == OURS]
            lines = ["| work | Mainstay | peer | ratios |", "|---|---|---|---|", *rows]
            title = f"Recovery of {bench.size() / 1e9:.1f} GB on {kind}"
            note = f"Medians of {args.rounds} round(s). Mainstay's peak memory: {memory / 1e6:.0f} MB. {NOTE}"
            publish(title, lines, note)
            for work in (TABLE, LATEST):
                if costs := bench.meter.costs.get((work, OURS)):
                    seconds[work, size] = median(costs).seconds
                if (work, size) in seconds and (work, size / 10) in seconds:
                    print(f"{work}: {seconds[work, size] / seconds[work, size / 10]:.2f} times as long at ten times the size")
    if failures:
        raise SystemExit("\n".join(failures))


if __name__ == "__main__":
    main()
