"""Commits a second of MariaDB or MySQL in `sync` mode, beside semi-synchronous replication by hand. `semi_sync.py ENGINE`

Both have a primary and two replicas of the same build with the same settings. Mainstay's nodes are on three hosts, which are network
namespaces, so this needs root."""

import os
import random
import re
import statistics
from functools import partial
from pathlib import Path

from common import BIN, ROOT, Mainstay, Scratch, arguments, publish, run, same
from mysql_peers import Like, Ours, Server
from namespaces import A, B, C, Hosts, isolate, until

TITLES = {"mariadb": "MariaDB", "mysql": "MySQL"}
CLIENTS = (1, 16)
# Many short rounds, as the speed of a machine drifts.
SECONDS = 1.5
TABLE = "create table w (i serial primary key, v varchar(200))"
INSERT = "insert into w (v) values (repeat('x', 200))"
COUNT = "select count(*) from w"


class Target:
    """A primary at one address. `login` and the items of `replicas` are options of the engine's clients."""

    def __init__(self, like: Like, login: list[str], database: str, replicas: list[list[str]]) -> None:
        self.like, self.login, self.database, self.replicas = like, login, database, replicas

    def sql(self, statement: str) -> str:
        return str(run(self.like.tool("mariadb", "mysql"), *self.login, "-NB", self.database, "-e", statement)).strip()

    def status(self, name: str) -> int:
        return int(self.sql(f"show global status like 'Rpl_semi_sync_{'source' if self.like.is_mysql else 'master'}_{name}'").split()[1])

    def commits_a_second(self, clients: int, commits: int) -> float:
        """Returns only when the replicas have applied all, so that their work does not slow the next measurement."""
        commits = max(1, commits // clients) * clients
        confirmed = self.status("yes_tx")
        load = [f"--create-schema={self.database}", "--no-drop", f"--query={INSERT}", f"--concurrency={clients}"]
        report = run(self.like.tool("mariadb-slap", "mysqlslap"), *self.login, *load, f"--number-of-queries={commits}")
        # MySQL counts a group of commits as one.
        same("a replica has confirmed commits", self.status("yes_tx") > confirmed, True)
        same("commits without a replica", self.status("no_tx"), 0)
        rows = self.sql(COUNT)
        for replica in self.replicas:
            until("a replica has all rows", partial(has_rows, [*replica, "-NB", self.database], rows))
        return commits / float(re.findall(r"Average number of seconds to run all queries: ([\d.]+)", report)[0])


def has_rows(client: list[str], rows: str) -> bool:
    return bool(run(*client, "-e", COUNT).strip() == rows)


def create_cluster(m: Mainstay, hosts: Hosts, engine: str) -> None:
    def is_ready(host: str) -> bool:
        return bool(m.cli("host", "show", host)["status"] == "ready")

    def can_fail_over() -> bool:
        return sum(bool(node.get("can_take_over")) for node in m.cli("cluster", "show", "shop", "--explain-failover")["nodes"]) == 2

    m.cli("host", "set", m.cli("host", "list")[0]["id"], "--name", "a")
    for name, host in (("b", B), ("c", C)):
        data, token = ["--data-dir", f"{hosts.dir}/{name}"], m.cli("host", "token")["token"]
        run(*hosts.on(host, BIN, "agent", "join", "--server", A, "--token", token, "--name", name, *data))
        hosts.start(host, "setsid", BIN, "agent", "run", *data)
        until("the host answers", partial(is_ready, name))
    m.cli("cluster", "create", "shop", "--engine", engine, "--replicas", "2", "--host", "a,b,c")
    until("failover is ready", can_fail_over)
    same("the mode", m.cli("cluster", "show", "shop")["host_failover"]["replication_in_force"], "sync")


def by_mainstay(m: Mainstay, hosts: Hosts, like: Like) -> tuple[Target, Target]:
    """The primary through the endpoint, and at its own address."""
    client, login, _, database = Ours(m, "shop", like).client
    primary, *others = (
        [login, f"--host={node['address']}", f"--port={node['port']}"] for node in m.cli("cluster", "show", "shop")["nodes"]
    )
    replicas = [hosts.on(host, client, *options) for host, options in zip((B, C), others, strict=True)]
    return Target(like, [login], database, replicas), Target(like, primary, database, replicas)


def by_hand(like: Like) -> Target:
    primary, *replicas = servers = [Server(like) for _ in range(3)]
    primary.initialise()
    for replica in replicas:
        run("cp", "-a", primary.data, replica.data)
        # Otherwise all would be the same server.
        Path(replica.data, "auto.cnf").unlink(missing_ok=True)
    source, copy = ("source", "replica") if like.is_mysql else ("master", "slave")
    for server in servers:
        server.start()
        side = source if server is primary else copy
        if like.is_mysql:
            server.sql(f"install plugin rpl_semi_sync_{side} soname 'semisync_{side}.so'")
    primary.sql("create database app; create user bench identified by 'bench'; grant all on *.* to bench")
    primary.sql(f"set global rpl_semi_sync_{source}_timeout = 3600000, rpl_semi_sync_{source}_enabled = on")
    options = [f"host = '{primary.host}'", "port = 3306", "user = 'bench'", "password = 'bench'", "ssl = 1"]
    options += ["auto_position = 1"] if like.is_mysql else ["use_gtid = slave_pos", "ssl_verify_server_cert = 0"]
    change = f"change {'replication source' if like.is_mysql else 'master'} to " + ", ".join(f"{source}_{option}" for option in options)
    for replica in replicas:
        replica.sql(f"set global rpl_semi_sync_{copy}_enabled = on; {change}; start {copy}")
    login = ["--no-defaults", f"--host={primary.host}", "--port=3306", "--user=bench", "--password=bench"]
    target = Target(like, login, "app", [replica.client for replica in replicas])
    until("both replicas acknowledge", lambda: target.status("clients") == 2)
    return target


def compare(endpoint: Target, node: Target, peer: Target, clients: int, rounds: int) -> str:
    targets = [endpoint, node, peer]
    commits = int(SECONDS * max(target.commits_a_second(clients, 200 * clients) for target in targets))
    rates = [{target: target.commits_a_second(clients, commits) for target in random.sample(targets, 3)} for _ in range(rounds)]
    cells = [f"{statistics.median(rate[target] for rate in rates):,.0f}" for target in targets]
    for target in (endpoint, node):
        ratios = [rate[target] / rate[peer] for rate in rates]
        cells.append(f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
    return f"| {clients} | {' | '.join(cells)} |"


def main() -> None:
    a = arguments(rounds=15, named=("engine",))
    isolate()
    folders = [os.environ.get("MAINSTAY_ENGINE_DIRS", ""), *(os.path.realpath(f"{ROOT}/.deps/{name}") for name in (a.engine, "etcd"))]
    os.environ["MAINSTAY_ENGINE_DIRS"] = ":".join(filter(None, folders))
    lines = ["| clients | endpoint | node's own port | by hand | endpoint / by hand | own port / by hand |", "|---|---|---|---|---|---|"]
    with Scratch() as scratch:
        hosts = Hosts(scratch)
        try:
            with Mainstay(flags=["--host-address", A, "--disable-task", "schedule,self_backup"]) as m:
                create_cluster(m, hosts, a.engine)
                like = Like(m, "shop", scratch)
                (endpoint, node), peer = by_mainstay(m, hosts, like), by_hand(like)
                for target in (endpoint, peer):
                    target.sql(TABLE)
                lines += [compare(endpoint, node, peer, clients, a.rounds) for clients in CLIENTS]
        finally:
            hosts.end()
    publish(f"Commits a second of {TITLES[a.engine]} in `sync` mode", lines, f"Medians of {a.rounds} rounds.")


if __name__ == "__main__":
    main()
