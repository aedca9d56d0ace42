"""MariaDB and MySQL by hand: servers of the same installation and with the same settings as Mainstay's, the tools that
people back them up with, and the engine's own client."""
import atexit
from peers import *

# What one server has for itself, and what Mainstay tells its own.
NOT_SHARED = {"datadir", "tmpdir", "socket", "pid_file", "bind_address", "port", "server_id", "init_file", "read_only",
              "report_host", "report_port", "slow_query_log_file", "ssl_cert", "ssl_key"}  # fmt: skip
# All that is needed to initialise a data directory.
PLACES = {"basedir", "lc_messages_dir", "character_sets_dir", "plugin_dir", "secure_file_priv", "mysqlx"}
ROWS = 65536
SUM = "select count(*), sum(crc32(a)), sum(crc32(b)), sum(k) from t"


class Like:
    """What Mainstay runs a cluster's primary with, for servers beside it. `home` is where they may be."""

    def __init__(self, m: Mainstay, cluster: str, home: str) -> None:
        data = m.data_of(cluster)
        self.user, self.home = pwd.getpwuid(os.stat(data).st_uid).pw_name, home
        with open(f"{data}/../run/served.cnf") as f:
            pairs = [line.partition("=") for line in f if "=" in line and not line.startswith("#")]
        lines = {name.strip(): value.strip() for name, _, value in pairs}
        self.certificate = f"{home}/certificate.pem"
        shutil.copy(lines["ssl_cert"], self.certificate)
        self.own(self.certificate)
        self.settings = {name: value for name, value in lines.items() if name not in NOT_SHARED}
        self.is_mysql = not os.path.exists(self.program("mariadbd"))

    def program(self, name: str) -> str:
        places = [f"{self.settings['basedir']}/{place}/{name}" for place in ("sbin", "bin")]
        return next((place for place in places if os.path.exists(place)), places[1])

    def tool(self, mariadb: str, mysql: str) -> str:
        return self.program(mysql if self.is_mysql else mariadb)

    def own(self, path: str) -> None:
        if os.geteuid() == 0:
            run("chown", "-R", self.user, path)


started: list[subprocess.Popen] = []


@atexit.register
def end_servers() -> None:
    """Those that an error left."""
    for process in started:
        process.kill()


class Server:
    count = 0

    def __init__(self, like: Like) -> None:
        Server.count += 1
        self.like, self.host, self.number = like, address(), Server.count
        self.home = f"{like.home}/{self.number}"
        os.mkdir(self.home)
        self.data, self.socket = f"{self.home}/data", f"{self.home}/s"
        self.client = [like.tool("mariadb", "mysql"), "--no-defaults", "-S", self.socket, "-uroot", "-NB"]
        like.own(self.home)

    def configured(self, name: str, lines: dict[str, str]) -> str:
        path = f"{self.home}/{name}.cnf"
        with open(path, "w") as f:
            f.write("[mysqld]\n" + "".join(f"{key} = {value}\n" for key, value in lines.items()))
        return f"--defaults-file={path}"

    def initialise(self) -> None:
        places = {name: value for name, value in self.like.settings.items() if name in PLACES}
        config = self.configured("init", places | {"datadir": self.data, "tmpdir": self.home})
        if self.like.is_mysql:
            run(self.like.program("mysqld"), config, "--initialize-insecure", user=self.like.user)
            return
        flags = ["--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve"]
        run(self.like.program("mariadb-install-db"), config, f"--basedir={places['basedir']}", *flags, user=self.like.user)

    def start(self) -> None:
        """Until it answers."""
        own = {"datadir": self.data, "tmpdir": self.home, "socket": self.socket, "pid_file": f"{self.home}/pid", "bind_address": self.host,
               "port": "3306", "server_id": str(self.number), "ssl_cert": self.like.certificate, "ssl_key": self.like.certificate}  # fmt: skip
        argv = [self.like.tool("mariadbd", "mysqld"), self.configured("server", self.like.settings | own)]
        with open(f"{self.home}/log", "ab") as log:
            # Like Mainstay's nodes, it has a session of its own: the scheduler shares the processors between sessions.
            self.process = subprocess.Popen(argv, stdout=log, stderr=log, start_new_session=True, **as_user(self.like.user))
        started.append(self.process)
        while run(*self.client, "-e", "select 1", check=False).strip() != "1":
            if self.process.poll() is not None:
                with open(f"{self.home}/log") as log:
                    raise SystemExit(f"{argv}: {log.read()[-1500:]}")
            time.sleep(0.02)

    def sql(self, statement: str) -> str:
        """In the database `app` where there is one, as in Mainstay's clusters."""
        return run(*self.client, "-e", statement, *(["app"] if self.has_app() else [])).strip()

    def has_app(self) -> bool:
        return os.path.isdir(f"{self.data}/app")

    def end(self) -> None:
        """Ends it and removes it with its data."""
        self.process.terminate()
        self.process.wait(120)
        shutil.rmtree(self.home)


class Ours:
    """A cluster of Mainstay's at its endpoint, by the engine's own client."""

    def __init__(self, m: Mainstay, cluster: str, like: Like) -> None:
        c = m.cli("cluster", "credentials", cluster)
        login = f"{like.home}/{os.path.basename(m.dir)}-{cluster}.login"
        with open(os.open(login, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600), "w") as f:
            f.write(f'[client]\nuser="{c["user"]}"\npassword="{c["password"]}"\nhost={c["host"]}\nport={c["port"]}\n')
        self.client = [like.tool("mariadb", "mysql"), f"--defaults-file={login}", "-NB", c["database"]]

    def sql(self, statement: str) -> str:
        return run(*self.client, "-e", statement).strip()


def fill(side: Server | Ours, scale: int) -> None:
    """About 15 MB each, the same rows everywhere."""
    side.sql("create table seed (i int auto_increment primary key); insert into seed values (null)")
    for _ in range(16):
        side.sql("insert into seed select null from seed")
    side.sql("create table t (i int primary key, k int not null default 0, a char(64), b varchar(200))")
    for n in range(scale):
        number = f"{n * ROWS} + row_number() over (order by i)"
        texts = f"sha2(concat({n}, '-', i), 256), repeat(left(sha2(concat(i, '-', {n}), 256), 32), 4)"
        side.sql(f"insert into t (i, a, b) select {number}, {texts} from seed")


class Copy:
    """The engine's own copy of its files, into one compressed file."""

    def __init__(self, server: Server) -> None:
        self.server, self.like, self.file = server, server.like, f"{server.home}/copy.zst"
        self.name = "`CLONE`, `tar` into `zstd -1`" if self.like.is_mysql else "`mariadb-backup` into `zstd -1`"

    def backup(self) -> Figure:
        aside = f"{self.server.home}/aside"
        if self.like.is_mysql:
            clone = pipeline([*self.server.client, "-e", f"clone local data directory = '{aside}'"])
            figure = total(clone, pipeline(["tar", "-C", aside, "-c", "."], ["zstd", "-1", "-q", "-c"], out=self.file))
        else:
            tool = [self.like.program("mariadb-backup"), "--no-defaults", "--backup", "--stream=xbstream", "--user=root"]
            where = [f"--datadir={self.server.data}", f"--socket={self.server.socket}", f"--target-dir={aside}"]
            figure = pipeline([*tool, *where], ["zstd", "-1", "-q", "-c"], out=self.file)
        shutil.rmtree(aside, ignore_errors=True)
        figure["added"] = os.path.getsize(self.file)
        return figure

    def restore(self) -> tuple[Figure, Server]:
        """Until a server answers with the data."""
        server = Server(self.like)
        os.mkdir(server.data)
        unpack = ["tar", "-x"] if self.like.is_mysql else [self.like.program("mbstream"), "-x"]
        figure = pipeline(["zstd", "-dc", self.file], unpack, cwd=server.data)
        if not self.like.is_mysql:
            tool = [self.like.program("mariadb-backup"), "--no-defaults", "--prepare", f"--target-dir={server.data}"]
            figure = total(figure, pipeline(tool))
        began = time.monotonic()
        self.like.own(server.data)
        server.start()
        figure["seconds"] += time.monotonic() - began
        return figure, server


class Dump:
    """All statements that make the data again."""

    def __init__(self, server: Server) -> None:
        self.server, self.like, self.file = server, server.like, f"{server.home}/dump.zst"
        self.tool = self.like.tool("mariadb-dump", "mysqldump")
        self.name = f"`{os.path.basename(self.tool)}` into `zstd -1`"

    def backup(self) -> Figure:
        flags = ["--single-transaction", "--routines", "--events", "--triggers", *(["--set-gtid-purged=OFF"] if self.like.is_mysql else [])]
        dump = [self.tool, "--no-defaults", "-S", self.server.socket, "-uroot", *flags, "app"]
        figure = pipeline(dump, ["zstd", "-1", "-q", "-c"], out=self.file)
        figure["added"] = os.path.getsize(self.file)
        return figure

    def restore(self) -> tuple[Figure, Server]:
        """Until a new server has taken all of it."""
        server, began = Server(self.like), time.monotonic()
        server.initialise()
        server.start()
        server.sql("create database app")
        seconds = time.monotonic() - began
        figure = pipeline(["zstd", "-dc", self.file], [*server.client, "app"])
        figure["seconds"] += seconds
        return figure, server
