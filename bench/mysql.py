"""MariaDB and MySQL: a primary and a replica, backup and restore, and what a backup does to writers, each beside the engine's
own tools. `mysql.py ENGINE deploy|backup|load`"""
import threading
from collections.abc import Callable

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
    table(f"New primary and replica of {TITLES[engine]}, seconds", {"Mainstay": ours_took, "by hand": by_hand}, mark=f"{engine}-deploy")


def once(engine: str, a: argparse.Namespace, backups: dict[str, list[Figure]], restores: dict[str, list[Figure]]) -> None:
    """One full backup and its restore by everybody, each of whom has to bring back what there was."""
    with installations(a) as servers, Scratch() as d:
        for m in servers.values():
            m.cli("cluster", "create", "my-b", "--engine", engine)
            # Repositories are made before anything is timed.
            m.cli("backup", "create", "my-b")
        like = Like(servers[OURS], "my-b", d)
        raw = Server(like)
        raw.initialise()
        raw.start()
        raw.sql("create database app")
        fill(raw, a.scale)
        wanted = raw.sql(SUM)
        for name, m in shuffled(servers):
            shop = Ours(m, "my-b", like)
            fill(shop, a.scale)
            same(f"rows of {name}", shop.sql(SUM), wanted)
            figure, backup = ours(m, lambda: m.cli("backup", "create", "my-b"))
            figure["added"] = backup["copies"][0]["added_bytes"]
            backups.setdefault(name, []).append(figure)
            figure, _ = ours(m, lambda: m.cli("restore", "run", backup["id"], "--new", "my-n"))
            restores.setdefault(name, []).append(figure)
            same(f"restored by {name}", Ours(m, "my-n", like).sql(SUM), wanted)
        for peer in (Copy(raw), Dump(raw)):
            backups.setdefault(peer.name, []).append(peer.backup())
            figure, server = peer.restore()
            restores.setdefault(peer.name, []).append(figure)
            same(f"restored by {peer.name}", server.sql(SUM), wanted)
            server.end()
        raw.end()


def backup(engine: str, a: argparse.Namespace) -> None:
    backups, restores = {}, {}
    for _ in range(a.rounds):
        once(engine, a, backups, restores)
    size = f"About {a.scale * 15} MB."
    figures(f"{TITLES[engine]} backup", backups, f"{size} Mainstay reads every new byte back before the backup counts.", f"{engine}-backup")
    figures(f"{TITLES[engine]} restore until a new server answers", restores, f"{size} Mainstay checks and counts every table.", f"{engine}-restore")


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
    table(f"Writers of {TITLES[engine]} during a backup, 99th percentile in ms", rows, note, f"{engine}-load")


def main() -> None:
    a = arguments(3, named=("engine", "what"), against=True)
    if a.against and a.what != "backup":
        raise SystemExit(f"{a.engine}-{a.what} does not take --against")
    # Where the tests' own copies of the engines are, if they were fetched.
    folders = [os.environ.get("MAINSTAY_ENGINE_DIRS", ""), os.path.realpath(f"{ROOT}/.deps/{a.engine}")]
    os.environ["MAINSTAY_ENGINE_DIRS"] = ":".join(folder for folder in folders if folder)
    {"deploy": deploy, "backup": backup, "load": load}[a.what](a.engine, a)


main()
