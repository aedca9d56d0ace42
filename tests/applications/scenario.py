"""What every application goes through: a migration, a promotion, a restore to a new cluster and a major upgrade."""

import json
import os
import secrets
import textwrap
import time
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any, ClassVar

from browser import Browser
from machine import ROOT, Machine, Program, until
from sources import MASTER, Login, Source

MAINSTAY = os.environ.get("MAINSTAY_BIN", ROOT / "target/debug/mainstay")
# Every text has this word, so that the application's own search finds all of them.
KEYWORD = "harbour"


class Application(ABC):
    """An application with one account, under which it stores texts. It must contact nothing but its database."""

    # It is also the name of the database.
    name: ClassVar[str]
    source: ClassVar[type[Source]]
    method: ClassVar[str]
    # The source's login that is given to Mainstay.
    migrator: ClassVar[str] = MASTER
    # The source's logins that the application uses. It gets them in this order.
    users: ClassVar[tuple[str, ...]]
    # Those of them that `--with-roles` brings along. The cluster's user takes the place of the others.
    imported_users: ClassVar[tuple[str, ...]] = ()
    server: Program

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.port = machine.reserve_port()
        self.password = secrets.token_hex(12)

    @abstractmethod
    def prepare(self, source: Source) -> None:
        """Creates the database and its logins."""

    @abstractmethod
    def install(self, *logins: Login) -> None:
        """Lets the application create its tables and the account, and leaves it running."""

    @abstractmethod
    def start(self, *logins: Login) -> None: ...

    @abstractmethod
    def sign_in(self, browser: Browser) -> None: ...

    @abstractmethod
    def write(self, browser: Browser, text: str) -> None: ...

    @abstractmethod
    def search(self, browser: Browser) -> list[str]:
        """Returns the texts with KEYWORD. The search must run in the database, and not in a cache."""


class Mainstay:
    def __init__(self, machine: Machine, engine_dirs: list[Path]) -> None:
        self.machine = machine
        self.data = machine.folder / "data"
        flags = ["--listen=127.0.0.1:0", "--disable-task=schedule,self_backup", "--backup-priority=normal"]
        engines = [f"--engine-dir={folder}" for folder in engine_dirs]
        server = machine.start("mainstay", MAINSTAY, "up", "--data-dir", self.data, *flags, *engines)
        machine.callback(machine.run, MAINSTAY, "down", "--engines", "--data-dir", self.data)
        server.wait_for(lambda: self.json("cluster", "list"))

    def run(self, *words: str) -> str:
        return self.machine.run(MAINSTAY, *words, "--data-dir", self.data, "--yes", "--no-install")

    def show(self, *words: str) -> None:
        """Runs a command and prints its result, which may explain a later failure of the application."""
        print(time.strftime("%T"), "mainstay", *words, flush=True)
        print(textwrap.indent(self.run(*words).strip(), "  "), flush=True)

    def json(self, *words: str) -> Any:
        return json.loads(self.run(*words, "--output=json"))

    def node(self, cluster: str, role: str) -> str:
        return str(next(node["name"] for node in self.json("node", "list", cluster) if node["role"] == role))


class Scenario:
    def __init__(self, machine: Machine, kind: type[Application]) -> None:
        self.machine = machine
        self.application = kind(machine)
        self.source = kind.source(machine, kind.name)
        self.written: list[str] = []

    def use(self, moment: str, patience: float = 0) -> None:
        """Signs in, reads all that was written, writes, and reads again. Only the sign-in may be repeated, for `patience` seconds."""
        print(time.strftime("%T"), self.application.name, "is used", moment, flush=True)
        browser = Browser(self.application.port)
        until(lambda: self.application.sign_in(browser), patience)
        self.assert_texts(browser, moment)
        text = f"{KEYWORD} {moment} Größe 東京 🐘"
        self.application.write(browser, text)
        self.written.append(text)
        self.assert_texts(browser, moment)

    def assert_texts(self, browser: Browser, moment: str) -> None:
        found = self.application.search(browser)
        assert sorted(found) == sorted(self.written), f"{moment}, the application finds {found} and not {self.written}"

    def connect(self, mainstay: Mainstay, cluster: str) -> None:
        """Starts the application with the credentials that Mainstay prints."""
        logins = []
        for user in self.application.users:
            is_imported = user in self.application.imported_users
            command = ("db-user", "credentials", cluster, user) if is_imported else ("cluster", "credentials", cluster)
            shown = mainstay.json(*command)
            logins.append(Login(shown["host"], shown["port"], shown["database"], shown["user"], shown["password"]))
        self.application.start(*logins)

    def install(self) -> None:
        self.source.start()
        self.application.prepare(self.source)
        self.application.install(*map(self.source.login, self.application.users))
        self.use("at the source")

    def migrate(self, mainstay: Mainstay, cluster: str) -> None:
        application = self.application
        engine = f"--engine={self.source.engine}@{self.source.versions[0]}"
        mainstay.show("cluster", "create", cluster, engine, "--replicas=1")
        password = self.machine.folder / "password"
        password.write_text(self.source.password)
        url = f"{self.source.scheme}://{application.migrator}@127.0.0.1:{self.source.port}/{self.source.database}"
        roles = ["--with-roles"] if application.imported_users else []
        flags = [f"--from={url}", f"--password-file={password}", "--tls=off", f"--method={application.method}", *roles]
        # The result must not depend on whether the machine has the latest patch of PostgreSQL's tools.
        flags.append("--trust-source")
        mainstay.show("migration", "check", cluster, *flags)
        self.use("after the check")
        if application.method == "live":
            mainstay.show("migration", "start", cluster, *flags, "--no-wait")
            self.wait_for_sync(mainstay, cluster)
            self.use("while the cluster follows")
            application.server.stop()
            mainstay.show("migration", "cutover", cluster)
        else:
            application.server.stop()
            mainstay.show("migration", "start", cluster, *flags)
        self.source.server.stop()
        self.connect(mainstay, cluster)
        self.use("after the migration")

    def wait_for_sync(self, mainstay: Mainstay, cluster: str) -> None:
        def is_in_sync() -> None:
            migration = mainstay.json("migration", "show", cluster)
            if migration["status"] in ("failed", "stuck"):
                raise RuntimeError(f"the migration has failed: {migration}")
            assert migration["step"] == "wait_for_cutover", migration

        until(is_in_sync, 300)

    def promote(self, mainstay: Mainstay, cluster: str) -> None:
        """The application keeps running, here and in the upgrade, and has to replace its connections by itself."""
        replica = mainstay.node(cluster, "replica")
        mainstay.show("node", "promote", cluster, replica)
        assert mainstay.node(cluster, "primary") == replica
        self.use("after the promotion", patience=30)

    def restore(self, mainstay: Mainstay, cluster: str, new: str) -> None:
        mainstay.show("backup", "create", cluster)
        self.application.server.stop()
        mainstay.show("cluster", "stop", cluster)
        mainstay.show("restore", "run", "latest", f"--from-cluster={cluster}", f"--new={new}")
        self.connect(mainstay, new)
        self.use("after the restore")

    def upgrade(self, mainstay: Mainstay, cluster: str) -> None:
        old, new = self.source.versions
        assert mainstay.json("cluster", "show", cluster)["version"].startswith(old)
        mainstay.show("backup", "create", cluster)
        mainstay.show("cluster", "upgrade", cluster, f"--to={new}")
        assert mainstay.json("cluster", "show", cluster)["version"].startswith(new)
        self.use("after the upgrade", patience=30)


def move_in(kind: type[Application]) -> None:
    with Machine() as machine:
        scenario = Scenario(machine, kind)
        scenario.install()
        mainstay = Mainstay(machine, scenario.source.engine_dirs)
        scenario.migrate(mainstay, "moved")
        scenario.promote(mainstay, "moved")
        scenario.restore(mainstay, "moved", "restored")
        scenario.upgrade(mainstay, "restored")
