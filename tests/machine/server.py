"""Mainstay in the guest, and the clusters that the cases share. Each is set up for the first case that asks for it."""

import shlex
from functools import cached_property
from typing import Any

from guest import Guest, say, until

DATA = "/var/lib/mainstay"


class Server:
    def __init__(self, guest: Guest) -> None:
        self.guest = guest
        self.package = ""
        self.crashes: dict[str, str] = {}
        # A good backup of shop, and the checksum of its dump.
        self.backup: tuple[str, str] | None = None
        guest.run(f"""mkdir -m 711 {DATA}
            echo '/dev/vda {DATA} ext4 defaults 0 0' >>/etc/fstab
            mount {DATA}
            rmdir {DATA}/lost+found
            chmod 711 {DATA}""")

    def install(self, package: str) -> None:
        if package and self.package != package:
            say(f"installing the {package} package")
            print(self.guest.run(f"DEBIAN_FRONTEND=noninteractive dpkg -i /srv/{package}.deb"))
            self.package = package
            self.await_ready()

    def await_ready(self) -> None:
        until("Mainstay is ready", lambda: self.guest.run("curl -sSfo /dev/null -m 30 http://127.0.0.1:8420/readyz") == "")

    def create(self, name: str, options: str) -> str:
        """Returns the cluster's URL."""
        say(f"creating the cluster {name}")
        self.guest.run(f"""printf '[tiny]\\ncpus = 1\\nmemory = "512MB"\\ndisk = "2GB"\\n' >{DATA}/plans.toml""")
        self.guest.mainstay(f"cluster create {name} {options} --yes")
        return str(self.guest.mainstay(f"cluster credentials {name}")["url"])

    @cached_property
    def shop(self) -> str:
        return self.create("shop", "--engine postgres --plan tiny")

    @cached_property
    def cache(self) -> str:
        return self.create("cache", "--engine valkey")

    @cached_property
    def guarded(self) -> str:
        """The options of `valkey-cli` for the node's own port."""
        self.create("guarded", "--engine valkey --allow 192.0.2.0/24")
        node = self.guest.mainstay("cluster show guarded")["nodes"][0]
        return f"-h {node['address']} -p {node['port']}"

    def sql(self, statement: str) -> str:
        return self.guest.run(f"psql -XqAt -v ON_ERROR_STOP=1 {shlex.quote(self.shop)} -c {shlex.quote(statement)}")

    def valkey(self, command: str) -> str:
        return self.guest.run(f"timeout 60 valkey-cli -e --no-auth-warning -u {shlex.quote(self.cache)} {command}")

    def await_shop(self) -> None:
        url = self.shop
        until("shop answers", lambda: self.guest.run(f"psql -XAt {shlex.quote(url)} -c 'SELECT 1'"))

    def await_end(self, operation: str) -> Any:
        """Returns the operation, also if it is stuck."""
        show = f"operation show {operation}"
        until("the operation ends", lambda: self.guest.mainstay(show)["status"] not in ("queued", "running", "unwinding"))
        return self.guest.mainstay(show)
