"""Writes, reads, new connections and a bulk load through the endpoint with PITR on, beside PostgreSQL by hand with pgBackRest's archiving.

Every contestant has a server of its own, so that all servers have done the same work. It needs root.
"""

import os
import signal
import statistics
import threading
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from common import OURS, Mainstay, Scratch, figure, installations, parser, pg, publish, run, same, shuffled
from endpoint import haproxy, number
from offsite import FLAGS, ROUND_TRIP_MS, Bucket, restore_point, turn_on_pitr, wait_until_offsite
from peers import USER
from recovery_setup import CLUSTER, copy_cluster, create_cluster

# The settings that say where a server and its files are, and how it archives. All others must be those of Mainstay's node.
PLACES = {"hba_file", "ident_file", "listen_addresses", "port", "unix_socket_directories", "unix_socket_permissions"}
PLACES |= {"config_file", "data_directory", "extension_destdir", "extension_control_path"}
ARCHIVING = {"archive_mode", "archive_command"}
# Mainstay sets this by the free space, which changes during the set-up.
BY_FREE_SPACE = {"temp_file_limit"}
BULK_ROWS_PER_SCALE = 100_000
SAMPLE_SECONDS = 0.5


class Contestant(ABC):
    def __init__(self, m: Mainstay, host: str | None = None, port: int | None = None) -> None:
        """It has the login of this installation's cluster, and by default its address."""
        login = m.cli("cluster", "credentials", CLUSTER)
        self.env = os.environ | {"PGHOST": host or login["host"], "PGPORT": str(port or login["port"]), "PGSSLMODE": "disable"}
        self.env |= {"PGUSER": login["user"], "PGPASSWORD": login["password"], "PGDATABASE": login["database"]}

    def client(self, program: str, *args: str) -> str:
        return str(run(pg(program), *args, env=self.env))

    def sql(self, statement: str) -> str:
        return self.client("psql", "-XAtqc", statement)

    def settings(self) -> set[str]:
        lines = self.sql("select name, setting from pg_settings").splitlines()
        return {line for line in lines if line.partition("|")[0] not in PLACES | ARCHIVING | BY_FREE_SPACE}

    @abstractmethod
    def restore_point(self) -> float:
        """The time until which all writes are off-site, in seconds since the epoch."""

    @abstractmethod
    def wait_until_offsite(self) -> None: ...


class Managed(Contestant):
    def __init__(self, m: Mainstay, scale: int) -> None:
        create_cluster(m, CLUSTER)
        super().__init__(m)
        self.m = m
        self.client("pgbench", "-i", "-q", "-s", str(scale))
        self.sql("create table bulk (id int primary key, value text)")

    def restore_point(self) -> float:
        return restore_point(self.m, CLUSTER)

    def wait_until_offsite(self) -> None:
        wait_until_offsite(self.m, CLUSTER)


def shared_settings(config: Path) -> Iterator[str]:
    """The lines of a node's configuration and of the files that it includes, without PLACES."""
    for line in config.read_text().splitlines():
        name, _, value = (part.strip() for part in line.partition("="))
        if name == "include_if_exists":
            with suppress(FileNotFoundError):
                yield from shared_settings(Path(value.strip("'")))
        elif name not in PLACES:
            yield line


class ByHand(Contestant):
    """A server with a copy of the cluster's files and settings."""

    def __init__(self, stack: ExitStack, bucket: Bucket, m: Mainstay, data: str, has_proxy: bool) -> None:
        node = Path(m.data_of(CLUSTER)).parent
        server = copy_cluster(m, data)
        stack.callback(server.remove)
        same("the server's program", program_of(Path(data)), program_of(node / "data"))
        server.stop()
        own = [f"listen_addresses='{server.host}'", f"unix_socket_directories='{server.sock}'", "archive_mode=on", ""]
        Path(data, "postgresql.conf").write_text("\n".join([*shared_settings(node / "run/postgresql.conf"), *own]))
        Path(data, "pg_hba.conf").write_text("local all all trust\nhost all all all scram-sha-256\n")
        server.start()
        self.pgbackrest = bucket.archive(server, Path(data).name)
        self.status = Path(data, "pg_wal/archive_status")
        self.archived_at = 0.0
        direct = (server.host, 5432)
        super().__init__(m, *(stack.enter_context(haproxy(direct)) if has_proxy else direct))

    def restore_point(self) -> float:
        # The server creates a segment's file here when the segment is full, renames it when it is archived, and deletes it later.
        for done in self.status.glob("?" * 24 + ".done"):
            with suppress(FileNotFoundError):
                self.archived_at = max(self.archived_at, done.stat().st_mtime)
        return self.archived_at

    def wait_until_offsite(self) -> None:
        # This closes the last segment, and waits until it is archived.
        run(*self.pgbackrest, "check", user=USER)


def program_of(data: Path) -> str:
    return os.readlink(f"/proc/{(data / 'postmaster.pid').read_text().split()[0]}/exe")


@contextmanager
def restore_point_ages(contestant: Contestant) -> Iterator[list[float]]:
    """Collects for how long the oldest write that is not off-site has waited. The end waits until all are off-site."""
    began, ages, is_over = time.time(), [0.0], threading.Event()

    def sample() -> None:
        while not is_over.wait(SAMPLE_SECONDS):
            point = max(began, contestant.restore_point())
            ages.append(time.time() - point)

    with ThreadPoolExecutor(1) as pool:
        sampling = pool.submit(sample)
        try:
            yield ages
            # The next contestant must not pay for this one's uploads.
            contestant.wait_until_offsite()
        finally:
            is_over.set()
        sampling.result()


def transactions_per_second(flags: str, seconds: int, contestant: Contestant) -> float:
    return number(r"^tps = ([\d.]+)", contestant.client("pgbench", "-n", "-T", str(seconds), *flags.split()))


def rows_per_second(file: Path, rows: int, contestant: Contestant) -> float:
    contestant.sql("truncate bulk")
    began = time.monotonic()
    contestant.sql(f"\\copy bulk from '{file}'")
    return rows / (time.monotonic() - began)


def set_up(stack: ExitStack, scratch: str, servers: dict[str, Mainstay], scale: int) -> dict[str, Contestant]:
    bucket = Bucket(stack, scratch)
    contestants: dict[str, Contestant] = {name: Managed(m, scale) for name, m in servers.items()}
    by_hand = {
        "by hand, behind HAProxy": ByHand(stack, bucket, servers[OURS], f"{scratch}/proxied", has_proxy=True),
        "by hand, directly": ByHand(stack, bucket, servers[OURS], f"{scratch}/direct", has_proxy=False),
    }
    for m in servers.values():
        bucket.add_to(m)
        turn_on_pitr(m, CLUSTER)
    for name, peer in by_hand.items():
        same(f"the settings that differ {name}", peer.settings() ^ contestants[OURS].settings(), set())
    return contestants | by_hand


def cell(values: list[float], ours: list[float]) -> str:
    median = statistics.median(values)
    text = f"{median:,.0f}" if median >= 100 else figure(median)
    ratios = [own / value for own, value in zip(ours, values, strict=True) if value]
    if values is ours or not ratios:
        return text
    return f"{text} ({statistics.median(ratios):.2f}, {min(ratios):.2f} to {max(ratios):.2f})"


def main() -> None:
    options = parser(rounds=5, against=True, description=__doc__)
    options.add_argument("--seconds", type=int, default=30, help="of each run of pgbench; Mainstay uploads WAL about every 10 s")
    args = options.parse_args()
    # The servers are removed then too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        scratch = stack.enter_context(Scratch())
        contestants = set_up(stack, scratch, stack.enter_context(installations(args, scratch, FLAGS)), args.scale)
        file, rows = Path(scratch, "rows"), args.scale * BULK_ROWS_PER_SCALE
        with file.open("w") as out:
            out.writelines(f"{row}\t{os.urandom(16).hex():84}\n" for row in range(rows))
        # The name, the unit, whether it writes, and the load.
        loads: list[tuple[str, str, bool, Callable[[Contestant], float]]] = [
            ("writes", "transactions", True, partial(transactions_per_second, "-c 8", args.seconds)),
            ("reads", "transactions", False, partial(transactions_per_second, "-S -c 8", args.seconds)),
            ("new connections", "connections", False, partial(transactions_per_second, "-S -C -c 4", args.seconds)),
            ("bulk load", "rows", True, partial(rows_per_second, file, rows)),
        ]
        for _ in range(args.rounds):
            for load, unit, writes, measure in loads:
                for name, contestant in shuffled(contestants):
                    os.sync()
                    with ExitStack() as turn:
                        ages = turn.enter_context(restore_point_ages(contestant)) if writes else []
                        rate = measure(contestant)
                    print(f"{load}, {name}: {rate:,.0f} {unit}/s", flush=True)
                    results[f"{load}, {unit}/s"][name].append(rate)
                    if ages:
                        results[f"{load}: greatest age of the off-site restore point, s"][name].append(max(ages))
    lines = [f"| | {' | '.join(contestants)} |", "|---" * (len(contestants) + 1) + "|"]
    lines += [f"| {title} | {' | '.join(cell(row[name], row[OURS]) for name in contestants)} |" for title, row in results.items()]
    note = f"Medians of {args.rounds} round(s) of {args.seconds} s at scale {args.scale}."
    note += " In brackets is Mainstay's figure divided by this one, with its range."
    publish(f"PostgreSQL with its WAL archive on S3, {ROUND_TRIP_MS} ms away", lines, note)


if __name__ == "__main__":
    main()
