"""`recover --all` from MinIO, 20 ms away, until the first query, beside a tuned pgBackRest's restore and replay.

Two PostgreSQL clusters have half of the size each, and a tenth of that in WAL after their backups. pgBackRest restores its
copy of the same data twice at the same time. It needs root, and twice the size in free space.
"""

import argparse
import os
import re
import shutil
import signal
import statistics
import subprocess
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

from common import MOST_MEMORY, OURS, Mainstay, Scratch, address, builds, parser, pg, publish, run, same, shuffled
from offsite import FLAGS, ROUND_TRIP_MS, TIMEOUT_SECONDS, Bucket, turn_on_pitr, wait, wait_until_offsite
from peers import USER
from recovery_setup import (
    CLUSTER,
    COLD_TABLES,
    HOT_ROWS,
    ROW_BYTES,
    CopiedServer,
    Sql,
    change,
    checksum,
    connect,
    copy_cluster,
    create_cluster,
    load,
)

SIZES = [1, 10]
PEER = "pgBackRest"
CLUSTERS = [CLUSTER, "billing"]
NOTE = "Two clusters, with a tenth of their size in WAL. Only Mainstay decrypts, checks the pages, and recovers its own database first."


def serves(sql: Sql) -> bool:
    with suppress(SystemExit):
        return sql("select pg_is_in_recovery()") == "f"
    return False


def peak_memory(process: "subprocess.Popen[bytes]") -> int:
    """Waits for the process. The peak that `wait4` reports would include its children."""
    peak = 0
    while process.poll() is None:
        with suppress(OSError):
            if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
                peak = int(found[1]) * 1024
        time.sleep(0.1)
    return peak


class RestoredServer(CopiedServer):
    """A server whose files pgBackRest has yet to bring."""

    def __init__(self, data: str) -> None:
        self.bin = pg
        self.data = data
        self.host = address()
        self.sock = f"{data}-s"
        for directory in (self.data, self.sock):
            Path(directory).mkdir(mode=0o700, exist_ok=True)
            run("chown", f"{USER}:", directory)


def write_wal(sql: Sql, gigabytes: float) -> str:
    changes = max(1, round(gigabytes * 1e9 / len(CLUSTERS) / 10 / (HOT_ROWS * ROW_BYTES)))
    return [change(sql) for _ in range(changes)][-1]


class Build:
    """One build of Mainstay at one size. The data and the backups are made once, for all rounds."""

    def __init__(self, name: str, m: Mainstay, gigabytes: float) -> None:
        self.name = name
        self.m = m
        self.data_dir = f"{m.dir}/data"
        self.saved = f"{m.dir}/saved"
        self.sql: dict[str, Sql] = {}
        self.cold: dict[str, str] = {}
        self.hot: dict[str, str] = {}
        for cluster in CLUSTERS:
            create_cluster(m, cluster)
            self.sql[cluster] = connect(m, cluster)
            load(self.sql[cluster], m.dir, gigabytes / len(CLUSTERS))
            self.cold[cluster] = checksum(self.sql[cluster], COLD_TABLES[-1])

    def back_up_and_lose(self, bucket: Bucket, gigabytes: float) -> None:
        self.kit, self.stored = bucket.add_to(self.m)
        for name in CLUSTERS:
            turn_on_pitr(self.m, name)
            self.hot[name] = write_wal(self.sql[name], gigabytes)
            wait_until_offsite(self.m, name)
        self.m.cli("backup", "control-plane", "--now")
        self.lose_machine()
        run("cp", "-al", self.stored, self.saved)

    def lose_machine(self) -> None:
        run(self.m.program, "down", "--engines", "--data-dir", self.data_dir)
        shutil.rmtree(self.data_dir)

    def recover(self) -> tuple[float, int]:
        """Returns the seconds until all clusters answer, and the peak memory until the command has ended."""
        # The round before has written to the bucket.
        shutil.rmtree(self.stored)
        run("cp", "-al", self.saved, self.stored)
        os.sync()
        argv = [self.m.program, "recover", "--all", "--yes", "--key", self.kit, "--data-dir", self.data_dir]
        log = Path(self.m.dir, "recover.log")
        began = time.monotonic()
        with log.open("wb") as out, subprocess.Popen(argv, stdout=out, stderr=out) as process, ThreadPoolExecutor(1) as pool:
            try:
                memory = pool.submit(peak_memory, process)
                wait("all clusters answer", lambda: bool(process.returncode) or all(serves(sql) for sql in self.sql.values()))
                seconds = time.monotonic() - began
                peak = memory.result(TIMEOUT_SECONDS)
            finally:
                process.kill()
        same(f"the exit code of {log.read_text()[-3000:]}", process.returncode, 0)
        print(f"{self.name}: {seconds:.2f} s, {time.monotonic() - began:.2f} s until the command ended, {peak / 1e6:.0f} MB", flush=True)
        for name, sql in self.sql.items():
            same(f"the data of {name}", (checksum(sql, "hot"), checksum(sql, COLD_TABLES[-1])), (self.hot[name], self.cold[name]))
        self.lose_machine()
        return seconds, peak


class Peer:
    """pgBackRest, with a backup of a copy of one cluster."""

    def __init__(self, scratch: str, bucket: Bucket, source: Mainstay, gigabytes: float) -> None:
        self.scratch = scratch
        self.bucket = bucket
        server = copy_cluster(source, f"{scratch}/source")
        try:
            command = bucket.archive(server, PEER)
            self.hot = write_wal(server.sql, gigabytes)
            # This closes the last segment, and waits until it is archived.
            run(*command, "check", user=USER)
        finally:
            server.remove()

    def restore(self, server: RestoredServer) -> None:
        run(*self.bucket.pgbackrest(server, PEER), "--archive-mode=off", "restore", user=USER)
        settings = [f"listen_addresses='{server.host}'", f"unix_socket_directories='{server.sock}'"]
        with open(f"{server.data}/postgresql.conf", "a") as file:
            file.write("\n".join([*settings, "shared_buffers=1GB", "max_wal_size=4GB", ""]))
        server.start()
        wait("the peer has recovered", lambda: serves(server.sql))

    def recover(self) -> float:
        with ExitStack() as stack:
            servers = [RestoredServer(f"{self.scratch}/{name}") for name in CLUSTERS]
            for server in servers:
                stack.callback(server.remove)
            os.sync()
            began = time.monotonic()
            with ThreadPoolExecutor(len(servers)) as pool:
                list(pool.map(self.restore, servers))
            seconds = time.monotonic() - began
            for server in servers:
                same("the peer's data", checksum(server.sql, "hot"), self.hot)
        print(f"pgBackRest: {seconds:.2f} s", flush=True)
        return seconds


def measure(options: argparse.Namespace, gigabytes: float) -> tuple[dict[str, list[float]], dict[str, int]]:
    """Returns each contestant's seconds in each round, and each build's peak memory."""
    seconds: dict[str, list[float]] = defaultdict(list)
    peaks: dict[str, int] = defaultdict(int)
    with ExitStack() as stack:
        scratch = stack.enter_context(Scratch())
        bucket = Bucket(stack, scratch)
        contestants: dict[str, Build | Peer] = {}
        # One build after the other, so that the disk has the data of only one.
        for name, program in builds(options).items():
            contestants[name] = build = Build(name, stack.enter_context(Mainstay(scratch, FLAGS, program)), gigabytes)
            if name == OURS:
                contestants[PEER] = Peer(scratch, bucket, build.m, gigabytes)
            build.back_up_and_lose(bucket, gigabytes)
        print(f"\n{gigabytes:g} GB", flush=True)
        for _ in range(options.rounds):
            for name, contestant in shuffled(contestants):
                if isinstance(contestant, Peer):
                    seconds[name].append(contestant.recover())
                else:
                    took, peak = contestant.recover()
                    seconds[name].append(took)
                    peaks[name] = max(peaks[name], peak)
    return seconds, peaks


def spread(values: list[float]) -> str:
    return f"{statistics.median(values):.3g} ({min(values):.3g} to {max(values):.3g})"


def main() -> None:
    args = parser(rounds=3, against=True, sizes=SIZES, description=__doc__).parse_args()
    # The servers are removed then too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    others = [PEER, *(name for name in builds(args) if name != OURS)]
    head = ["size", "Mainstay, s", *(cell for name in others for cell in (f"{name}, s", f"Mainstay / {name}"))]
    lines = [f"| {' | '.join(head)} | Mainstay's peak memory, MB |", "|---" * (len(head) + 1) + "|"]
    peaks: list[int] = []
    for size in args.sizes:
        seconds, peak = measure(args, size)
        peaks.append(peak[OURS])
        cells = [f"{size:g} GB", spread(seconds[OURS])]
        for name in others:
            ratio = statistics.median(own / other for own, other in zip(seconds[OURS], seconds[name], strict=True))
            cells += [spread(seconds[name]), f"{ratio:.2f}"]
        lines.append(f"| {' | '.join(cells)} | {peak[OURS] / 1e6:.0f} |")
    publish(f"Recovery from S3, {ROUND_TRIP_MS} ms away, until the first query", lines, f"{args.rounds} round(s). {NOTE}")
    if max(peaks) > MOST_MEMORY:
        raise SystemExit(f"Mainstay used {max(peaks) / 1e6:.0f} MB, more than {MOST_MEMORY / 1e6:.0f} MB")


if __name__ == "__main__":
    main()
