"""A database copied from another server into a new cluster. Peers: the engine's own parallel dump and restore, and pgcopydb
where it is installed. Then the pause of a live migration, for a client that writes to whichever side takes it."""
from peers import *
from promote import Sql, Writer

SUM = "select count(*), sum(hashtext(t::text)::bigint) from pgbench_accounts t"


class Source:
    """A server of its own with the database `shop`. What copies it has to have all of it in the end."""

    def __init__(self, home: str, scale: int) -> None:
        self.home, self.server = home, Postgres(home)
        self.server.psql("alter system set wal_level = 'logical'")
        self.server.stop()
        self.server.start()
        self.server.psql("create database shop")
        run(pg("pgbench"), *self.login(), "-i", "-q", "-s", str(scale), "shop")
        self.server.psql("create table w (i bigserial primary key)", "shop")
        self.sum = self.server.psql(SUM, "shop")

    def login(self) -> list[str]:
        return ["-h", self.server.host, "-U", "postgres"]

    def by_dump(self) -> Figure:
        into, folder = self.empty(), f"{self.home}/dump"
        figure = total(
            pipeline([pg("pg_dump"), *self.login(), "-Fd", "-j2", "-Z0", "-f", folder, "shop"]),
            pipeline([pg("pg_restore"), *self.login(), "-j2", "-d", into, folder]),
            pipeline([pg("vacuumdb"), *self.login(), "-Z", "-j2", into]),
        )
        shutil.rmtree(folder)
        same("restored from the dump", self.server.psql(SUM, into), self.sum)
        return figure

    def by_pgcopydb(self) -> Figure:
        into, folder = self.empty(), f"{self.home}/pgcopydb"
        url = f"postgres://postgres@{self.server.host}"
        figure = pipeline(["pgcopydb", "clone", "--source", f"{url}/shop", "--target", f"{url}/{into}", "--dir", folder,
                           "--table-jobs", "2", "--index-jobs", "2"])  # fmt: skip
        shutil.rmtree(folder, ignore_errors=True)
        same("copied by pgcopydb", self.server.psql(SUM, into), self.sum)
        return figure

    def empty(self) -> str:
        self.server.psql("drop database if exists copied")
        self.server.psql("create database copied")
        return "copied"

    def into(self, m: Mainstay, cluster: str, *how: str) -> tuple[Figure, dict]:
        """By Mainstay. The source stays read-only."""
        place = f"postgresql://postgres@{self.server.host}:5432/shop"
        verb = ["migration", "start", cluster, "--from", place, "--tls", "off", "--trust-source", "--yes", *how]
        figure, done = ours(m, lambda: m.cli(*verb))
        # Clients do not wait for the backup that follows.
        steps = m.cli("migration", "show", cluster)["steps"]
        print(f"  {m.program}: {figure['seconds']:.2f} s; {describe_steps(steps)}", flush=True)
        last = steps[-1]
        same("the last step", last["name"], "back_up")
        figure["seconds"] -= step_seconds([last])["back_up"]
        same("copied by Mainstay", m.psql(cluster, SUM), self.sum)
        return figure, done


def paused(m: Mainstay, source: Source, cluster: str) -> tuple[float, float]:
    """The longest time between two acknowledged writes, and how long writes were stopped as Mainstay says it."""
    there = {"host": source.server.host, "port": 5432, "user": "postgres", "password": "", "database": "shop"}
    old, new = Sql(there), Sql(m.cli("cluster", "credentials", cluster))

    def write() -> None:
        try:
            old.write()
        except OSError:
            new.write()

    writer = Writer(write)
    writer.start()
    time.sleep(1)
    _, done = source.into(m, cluster, "--method", "live", "--cutover")
    time.sleep(1)
    writer.stop = True
    writer.join(30)
    source.server.psql(done["to_allow_writes"])
    there_now = int(m.psql(cluster, "select count(*) from w"))
    if there_now < len(writer.acks):
        raise SystemExit(f"{len(writer.acks)} writes were acknowledged, but the cluster has {there_now}")
    return writer.longest(), done["paused_seconds"]


def main() -> None:
    a = arguments(3, against=True)
    copies, pauses, told = {}, {OURS: []}, {}
    with installations(a) as servers, Scratch() as d:
        source = Source(d, a.scale)
        peers = {"`pg_dump -j 2`, `pg_restore -j 2`, `vacuumdb -Z`": source.by_dump}
        if shutil.which("pgcopydb") and not a.main_peer:
            peers["pgcopydb"] = source.by_pgcopydb
        try:
            for i in range(a.rounds):
                for name, m in shuffled(servers):
                    m.cli("cluster", "create", f"copy-{i}", "--engine", "postgres")
                    figure, done = source.into(m, f"copy-{i}", "--method", "once")
                    source.server.psql(done["to_allow_writes"])
                    copies.setdefault(name, []).append(figure)
                    m.drop(f"copy-{i}")
                for name, act in peers.items():
                    copies.setdefault(name, []).append(act())
            for i in range(a.rounds):
                for name, m in shuffled(servers):
                    m.cli("cluster", "create", f"live-{i}", "--engine", "postgres")
                    pause, by_mainstay = paused(m, source, f"live-{i}")
                    pauses.setdefault(name, []).append(pause)
                    told.setdefault(name, []).append(by_mainstay)
                    m.drop(f"live-{i}")
        finally:
            source.server.stop()
    figures("Migration into a new cluster, writes stopped", copies, f"About {a.scale * 15} MB. Mainstay also stops writes and compares checksums of all rows; the backup after it is in its CPU time only.")
    note = f"The longest time between two acknowledged writes. The migration itself reports {statistics.median(told[OURS]):.2f} s."
    table("Pause of a live migration, seconds", pauses, note)


main()
