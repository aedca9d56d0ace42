"""The disk, the data and the peers' servers for recovery.py."""

import os
import random
import shutil
import signal
import struct
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from common import Mainstay, Scratch, address, pg, run, same
from peers import USER, Postgres

CLUSTER = "shop"
COLD_TABLES = [f"cold_{number}" for number in range(30)]
COLUMNS = "(id int primary key, value text) with (autovacuum_enabled = off)"
# Eight rows fill a page. They compress about as well as those of pgbench.
VALUE_BYTES = 980
ROW_BYTES = 1024
HOT_ROWS = 10_000
Sql = Callable[[str], str]


@contextmanager
def file_system(kind: str, gigabytes: float) -> Iterator[str]:
    """A directory on such a file system. It is on a loop device unless the temporary directory is of that kind."""
    with Scratch() as scratch:
        if run("findmnt", "-no", "FSTYPE", "-T", scratch).split()[-1] == kind:
            yield scratch
            return
        image = f"{scratch}/image"
        mount = f"{scratch}/m"
        run("truncate", "-s", f"{round(6 * gigabytes) + 20}G", image)
        run(f"/sbin/mkfs.{kind}", "-q", image)
        os.mkdir(mount)
        run("mount", "-o", "loop", image, mount)
        try:
            # The data would otherwise be cached twice.
            run("/sbin/losetup", "--direct-io=on", run("findmnt", "-no", "SOURCE", mount).strip())
            os.chmod(mount, 0o777)
            yield mount
        finally:
            run("umount", "--lazy", mount)


def written_bytes(directory: str) -> int:
    """What all processes have written to the directory's device."""
    run("sync", "-f", directory)
    device = os.stat(directory).st_dev
    return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]) * 512


def until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 180
    while not is_done():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {what}")
        time.sleep(0.05)


@contextmanager
def frozen(data: str) -> Iterator[None]:
    """The server of this directory does not answer meanwhile, as if its host were lost."""
    postmaster = Path(data, "postmaster.pid").read_text().split()[0]
    family = [postmaster, *run("pgrep", "--parent", postmaster).split()]

    def send(number: int) -> None:
        for pid in family:
            with suppress(ProcessLookupError):
                os.kill(int(pid), number)

    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


def is_idle(m: Mainstay) -> bool:
    return all(operation["finished_at"] for operation in m.cli("operation", "list"))


def create_cluster(m: Mainstay, name: str) -> None:
    """Its version of PostgreSQL is that of the peers."""
    version = Path(pg("postgres")).parents[1].name
    m.cli("cluster", "create", name, "--engine=postgres", "--version", version, "--no-auto-failover")


def connect(m: Mainstay, cluster: str, endpoint: str = "read_write") -> Sql:
    login = m.cli("cluster", "credentials", cluster) | m.cli("cluster", "show", cluster)["endpoints"][endpoint]
    argv = [pg("psql"), "-h", login["host"], "-p", str(login["port"]), "-U", login["user"], "-d", login["database"], "-XAtq"]
    env = dict(os.environ, PGPASSWORD=login["password"])
    return lambda script: str(run(*argv, "-v", "ON_ERROR_STOP=1", env=env, stdin=script)).strip()


def load(sql: Sql, directory: str, gigabytes: float) -> None:
    """All cold tables get the same rows. These are frozen, so that reading them changes no page."""
    rows = Path(directory, "rows")
    with rows.open("wb") as file:
        file.write(b"PGCOPY\n\xff\r\n\0" + bytes(8))
        for number in range(round(gigabytes * 1e9 / len(COLD_TABLES) / ROW_BYTES)):
            file.write(struct.pack("!hiii", 2, 4, number, VALUE_BYTES) + random.randbytes(32).hex().encode().ljust(VALUE_BYTES))
        file.write(b"\xff\xff")
    scripts = [f"begin; create table {name} {COLUMNS};\n\\copy {name} from '{rows}' (format binary, freeze)\nend;" for name in COLD_TABLES]
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(sql, scripts))
    rows.unlink()
    sql(f"create table hot {COLUMNS}")


def checksum(sql: Sql, table: str) -> str:
    return sql(f"select count(*), sum(hashtext(value) # id) from {table}")


def change(sql: Sql) -> str:
    """Replaces all rows of the hot table, and returns their checksum."""
    sql(f"truncate hot; insert into hot select g, rpad(md5(random()::text), {VALUE_BYTES}) from generate_series(1, {HOT_ROWS}) g")
    return checksum(sql, "hot")


class CopiedServer(Postgres):
    """A server on a copy of a stopped server's files, which is cheaper than loading the rows again."""

    def __init__(self, source: str, data: str) -> None:
        self.bin = pg
        self.data = data
        self.host = address()
        self.sock = f"{data}-s"
        os.mkdir(self.sock)
        os.chmod(self.sock, 0o777)
        run("cp", "-a", "--reflink=auto", source, data)
        run("chown", "-R", f"{USER}:", data)
        self.configure()

    def configure(self, primary: "CopiedServer | None" = None) -> None:
        settings = [f"listen_addresses='{self.host}'", f"unix_socket_directories='{self.sock}'"]
        settings += ["archive_mode=on", "archive_command='/bin/true'"]
        if primary:
            settings.append(f"primary_conninfo='{primary.conninfo()}'")
            Path(self.data, "standby.signal").touch()
        Path(self.data, "postgresql.conf").write_text("\n".join([*settings, "wal_keep_size=96MB", ""]))
        Path(self.data, "postgresql.auto.conf").write_text("")
        Path(self.data, "pg_hba.conf").write_text("local all all trust\nlocal replication all trust\nhost all all 127.0.0.0/8 trust\n")

    def conninfo(self) -> str:
        return f"host={self.sock} user=postgres"

    def sql(self, script: str, user: str = "postgres") -> str:
        return str(run(pg("psql"), "-h", self.sock, "-U", user, "-d", CLUSTER, "-XAtqc", script)).strip()

    def catch_up(self, primary: "CopiedServer") -> None:
        position = primary.sql("select pg_current_wal_flush_lsn()")
        until("the peer's replica has caught up", lambda: self.sql(f"select pg_last_wal_replay_lsn() >= '{position}'") == "t")

    def remove(self) -> None:
        self.stop()
        shutil.rmtree(self.data)


def copy_cluster(m: Mainstay, data: str) -> CopiedServer:
    """A running server for the peers, with the cluster's data and without the WAL that loading has left."""
    source = m.data_of(CLUSTER)
    m.cli("cluster", "stop", CLUSTER, "--yes")
    server = CopiedServer(source, data)
    m.cli("cluster", "start", CLUSTER)
    same("replication slots", os.listdir(f"{data}/pg_replslot"), [])
    run(pg("pg_resetwal"), data, user=USER)
    server.start()
    server.sql("create role postgres superuser login", user="mainstay")
    return server
