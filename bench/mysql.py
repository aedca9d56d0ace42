"""MariaDB and MySQL: a primary and a replica, backup and restore, and what a backup does to writers, each beside the engine's
own tools. `mysql.py ENGINE deploy|backup|load`"""
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from mysql_peers import *


TITLES = {"mariadb": "MariaDB", "mysql": "MySQL"}


def timed(act: Callable[[], object]) -> float:
    began = time.monotonic()
    act()
    return time.monotonic() - began


def pair(like: Like) -> float:
    """Seconds until a replica by hand has a row of its primary."""
    began, primary, replica = time.monotonic(), Server(like), Server(like)
    primary.initialise()
    run("cp", "-a", primary.data, replica.data)
    # Else both would be the same server.
    if os.path.exists(f"{replica.data}/auto.cnf"):
        os.unlink(f"{replica.data}/auto.cnf")
    primary.start()
    replica.start()
    primary.sql("create user repl identified by 'repl'; grant replication slave on *.* to repl")
    login = [f"host = '{primary.host}'", "port = 3306", "user = 'repl'", "password = 'repl'"]
    if like.is_mysql:
        place = ", ".join(f"source_{word}" for word in [*login, "auto_position = 1", "ssl = 1"])
        replica.sql(f"change replication source to {place}; start replica")
    else:
        place = ", ".join(f"master_{word}" for word in [*login, "use_gtid = slave_pos", "ssl = 0", "ssl_verify_server_cert = 0"])
        replica.sql(f"change master to {place}; start slave")
    primary.sql("create database app; create table app.t (i int); insert into app.t values (1)")
    while run(*replica.client, "-e", "select count(*) from app.t", check=False).strip() != "1":
        time.sleep(0.005)
    seconds = time.monotonic() - began
    for server in (replica, primary):
        server.end()
    return seconds


def deploy(engine: str, a: argparse.Namespace) -> None:
    ours_took, by_hand = [], []
    with Mainstay() as m, Scratch() as d:
        m.cli("cluster", "create", "model", "--engine", engine)
        like = Like(m, "model", d)
        for i in range(a.rounds):
            ours_took.append(timed(lambda: m.cli("cluster", "create", f"my-{i}", "--engine", engine, "--replicas", "1")))
            same("running nodes", [n["status"] for n in m.cli("cluster", "show", f"my-{i}")["nodes"]], ["running"] * 2)
            m.drop(f"my-{i}")
            by_hand.append(pair(like))
    table(f"New primary and replica of {TITLES[engine]}, seconds", {"Mainstay": ours_took, "by hand": by_hand})


def by_mainstay(m: Mainstay, like: Like, wanted: str) -> tuple[Figure, Figure]:
    """A full backup to an empty storage, and its restore."""
    storage = f"empty-{random.randrange(10**6)}"
    m.cli("storage", "add", storage, "--kind", "local", "--path", f"{m.dir}/{storage}")
    os.sync()
    saved, backup = ours(m, lambda: m.cli("backup", "create", "my-b", "--storage", storage))
    saved["added"] = backup["copies"][0]["added_bytes"]
    os.sync()
    restored, _ = ours(m, lambda: m.cli("restore", "run", backup["id"], "--new", storage))
    same(f"restored by {m.program}", Ours(m, storage, like).sql(SUM), wanted)
    m.drop(storage)
    return saved, restored


def by_peer(peer: Copy | Dump, wanted: str) -> tuple[Figure, Figure]:
    os.sync()
    saved = peer.backup()
    os.sync()
    restored, server = peer.restore()
    same(f"restored by {peer.name}", server.sql(SUM), wanted)
    server.end()
    return saved, restored


def backup(engine: str, a: argparse.Namespace) -> None:
    """In each round, everybody makes a full backup of the same rows, and has to bring them back."""
    backups, restores = {}, {}
    with installations(a, flags=["--disable-task=schedule,self_backup,scrub,drill"]) as servers, Scratch() as d:
        for m in servers.values():
            m.cli("cluster", "create", "my-b", "--engine", engine)
        like = Like(servers[OURS], "my-b", d)
        raw = Server(like)
        raw.initialise()
        raw.start()
        raw.sql("create database app")
        with ThreadPoolExecutor() as pool:
            list(pool.map(partial(fill, scale=a.scale), [raw, *(Ours(m, "my-b", like) for m in servers.values())]))
        wanted = raw.sql(SUM)
        contestants = {name: partial(by_mainstay, m, like) for name, m in servers.items()}
        contestants |= {peer.name: partial(by_peer, peer) for peer in [Copy(raw), Dump(raw)][: 1 if a.main_peer else None]}
        for _ in range(a.rounds):
            for name, contestant in shuffled(contestants):
                saved, restored = contestant(wanted)
                print(f"{name}: {saved['seconds']:.2f} s, {restored['seconds']:.2f} s", flush=True)
                backups.setdefault(name, []).append(saved)
                restores.setdefault(name, []).append(restored)
        raw.end()
    size = f"About {a.scale * 15} MB."
    figures(f"{TITLES[engine]} backup", backups, f"{size} Mainstay reads every new byte back before the backup counts.")
    figures(f"{TITLES[engine]} restore until a new server answers", restores, f"{size} Mainstay checks and counts every table.")


class Session:
    """One connection of the engine's own client, which is fed line by line."""

    def __init__(self, client: list[str]) -> None:
        self.process = subprocess.Popen([*client, "-n"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, line: str) -> str:
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()
        return self.process.stdout.readline().strip()


class Writers:
    """Two clients that commit a row a hundred times a second each."""

    def __init__(self, client: list[str], rows: int) -> None:
        self.sessions, self.rows = [Session(client) for _ in range(2)], rows

    def write(self, session: Session, over: threading.Event, took: list[tuple[float, float]]) -> None:
        due = time.monotonic()
        while not over.is_set():
            due += 0.01
            time.sleep(max(0.0, due - time.monotonic()))
            if session.ask(f"update t set k = k + 1 where i = {random.randint(1, self.rows)}; select 1;") != "1":
                return
            took.append((due, (time.monotonic() - due) * 1000))

    def during(self, act: Callable[[], object], at_least: float = 4.0) -> float:
        """The 99th percentile in ms of the time between when a write was due and its answer, while `act` runs."""
        over, took = threading.Event(), []
        threads = [threading.Thread(target=self.write, args=(session, over, took)) for session in self.sessions]
        for thread in threads:
            thread.start()
        time.sleep(1)
        began = time.monotonic()
        while time.monotonic() - began < at_least:
            act()
        ended = time.monotonic()
        over.set()
        for thread in threads:
            thread.join()
        seen = sorted(ms for due, ms in took if began <= due <= ended)
        if len(seen) < 200:
            raise SystemExit(f"only {len(seen)} writes were seen")
        return seen[int(len(seen) * 0.99)]


def load(engine: str, a: argparse.Namespace) -> None:
    with Mainstay() as m, Scratch() as d:
        m.cli("cluster", "create", "my-l", "--engine", engine)
        like = Like(m, "my-l", d)
        shop, raw = Ours(m, "my-l", like), Server(like)
        raw.initialise()
        raw.start()
        raw.sql("create database app")
        for side in (shop, raw):
            fill(side, a.scale)
        ours_write, raw_write = (Writers(client, a.scale * ROWS) for client in (shop.client, [*raw.client, "app"]))
        tool, idle = Copy(raw), lambda: time.sleep(4)
        rows = {"during Mainstay's backup": [], "idle, through the endpoint": [], f"during {tool.name}": [], "idle, by hand": []}
        for _ in range(a.rounds):
            measured = (
                ours_write.during(lambda: m.cli("backup", "create", "my-l")),
                ours_write.during(idle),
                raw_write.during(tool.backup),
                raw_write.during(idle),
            )
            for row, value in zip(rows.values(), measured, strict=True):
                row.append(value)
        raw.end()
    busy, quiet, tool_busy, tool_quiet = rows.values()
    rise = statistics.median((b / q) / (tb / tq) for b, q, tb, tq in zip(busy, quiet, tool_busy, tool_quiet, strict=True))
    note = f"A backup by Mainstay raises it {rise:.2f} times as much as the engine's own tool."
    table(f"Writers of {TITLES[engine]} during a backup, 99th percentile in ms", rows, note)


def main() -> None:
    a = arguments(3, named=("engine", "what"), against=True)
    if a.against and a.what != "backup":
        raise SystemExit(f"{a.engine}-{a.what} does not take --against")
    # Where the tests' own copies of the engines are, if they were fetched.
    folders = [os.environ.get("MAINSTAY_ENGINE_DIRS", ""), os.path.realpath(f"{ROOT}/.deps/{a.engine}")]
    os.environ["MAINSTAY_ENGINE_DIRS"] = ":".join(folder for folder in folders if folder)
    {"deploy": deploy, "backup": backup, "load": load}[a.what](a.engine, a)


main()
