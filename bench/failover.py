"""Seconds from a fault to the next acknowledged write: Mainstay beside Patroni and Sentinel, all on the same three hosts and hit by the
same fault. The hosts are network namespaces without a way out, so this needs root. Every round has new installations,
with the primaries on the second host."""

import json
import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import namespaces
import psycopg2
from common import BIN, ROOT, Scratch, arguments, pg, run, table
from namespaces import HOSTS, A, B, C, Hosts, isolate

# The library, not the benchmark of that name.
sys.path.pop(0)
import redis  # noqa: E402

ETCD = os.path.realpath(f"{ROOT}/.deps/etcd")
# Its port, and ttl, loop_wait and retry_timeout: the defaults, and the least that it accepts.
PATRONI = {"Patroni, default": (5501, 30, 10, 10), "Patroni, tuned": (5502, 20, 1, 3)}
# Its port, and down-after-milliseconds.
SENTINEL = {"Sentinel, default": (6501, 30_000), "Sentinel, tuned": (6502, 2_000)}
Write = Callable[[], object]


def until(what: str, holds: Callable[[], object]) -> None:
    namespaces.until(what, holds, (psycopg2.Error, redis.RedisError))


def sql(statement: str, **login: object) -> Write:
    """Keeps its connection as long as that lasts."""
    kept: list[psycopg2.extensions.connection] = []

    def write() -> object:
        if not kept or kept[0].closed:
            kept[:] = [psycopg2.connect(connect_timeout=15, sslmode="disable", **login)]
            kept[0].autocommit = True
        cursor = kept[0].cursor()
        cursor.execute(statement)
        return cursor.fetchone() if cursor.description else True

    return write


def mainstay(hosts: Hosts) -> dict[str, list[Write]]:
    def cli(*args: str) -> dict:  # type: ignore[type-arg]
        return dict(json.loads(run(BIN, "--data-dir", f"{hosts.dir}/a", *args, "--output", "json")))

    hosts.start(A, BIN, "up", "--data-dir", "a", "--host-address", A, "--engine-dir", ETCD)
    until("Mainstay runs", lambda: cli("coordination", "show"))
    run(BIN, "--data-dir", f"{hosts.dir}/a", "host", "set", os.uname().nodename, "--name", "a")
    for name, host in (("b", B), ("c", C)):
        run(*hosts.on(host, BIN, "agent", "join", "--server", A, "--token", cli("host", "token")["token"], "--name", name, "--data-dir", f"{hosts.dir}/{name}"))
        hosts.start(host, BIN, "agent", "run", "--data-dir", name, "--engine-dir", ETCD)
        until("the host answers", lambda name=name: cli("host", "show", name)["status"] == "ready")  # type: ignore[misc]
    for engine in ("postgres", "redis"):
        cli("cluster", "create", engine, "--engine", engine, "--replicas", "2", "--host", "b,c,a")
        until("failover is ready", lambda engine=engine: all(n["can_take_over"] for n in cli("cluster", "show", engine, "--explain-failover")["nodes"]))  # type: ignore[misc]
    p, r = cli("cluster", "credentials", "postgres"), cli("cluster", "credentials", "redis")
    login = {"host": p["host"], "port": p["port"], "user": p["user"], "password": p["password"], "dbname": p["database"]}
    sql("create table w(n int)", **login)()
    client = redis.Redis(r["host"], r["port"], username=r["user"], password=r["password"])
    return {"Mainstay, PostgreSQL": [sql("insert into w values (1)", **login)], "Mainstay, Redis": [lambda: client.incr("n")]}


def etcd(hosts: Hosts) -> None:
    members = ",".join(f"{host}=http://{host}:2380" for host in HOSTS)
    for host in HOSTS:
        urls = [f"--{flag}-urls=http://{host}:{port}" for flag, port in (("listen-client", 2379), ("advertise-client", 2379), ("listen-peer", 2380), ("initial-advertise-peer", 2380))]
        hosts.start(host, f"{ETCD}/usr/bin/etcd", f"--name={host}", f"--initial-cluster={members}", *urls)


def patroni(hosts: Hosts, port: int, ttl: int, loop_wait: int, retry_timeout: int) -> list[Write]:
    """Its clients try all nodes at once, which no proxy beats."""
    login = {"port": port, "user": "postgres", "dbname": "postgres"}
    for host in (B, C, A):
        rules = ["local all all trust", "host all all all trust", "host replication all all trust"]
        settings = {"ttl": ttl, "loop_wait": loop_wait, "retry_timeout": retry_timeout, "synchronous_mode": True}
        server = {"listen": f"{host}:{port}", "connect_address": f"{host}:{port}", "data_dir": f"{hosts.dir}/pg-{host}-{port}", "bin_dir": os.path.dirname(pg("psql"))}
        server |= {"pgpass": f"{hosts.dir}/pass-{host}-{port}"}
        config = {
            "scope": f"s{port}", "name": "n" + host[-1], "restapi": {"listen": f"{host}:{port + 3000}", "connect_address": f"{host}:{port + 3000}"},
            "etcd3": {"hosts": [f"{each}:2379" for each in HOSTS]}, "bootstrap": {"dcs": settings, "pg_hba": rules}, "watchdog": {"mode": "off"},
            "postgresql": {**server, "parameters": {"unix_socket_directories": ""}, "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}}},
        }  # fmt: skip
        Path(f"{hosts.dir}/{host}-{port}.yml").write_text(json.dumps(config))
        hosts.start(host, "setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "patroni", f"{host}-{port}.yml")
        if host == B:
            until("Patroni has a primary", sql("create table w(n int)", host=B, **login))
    is_whole = sql("select 1 from pg_stat_replication having count(*) = 2 and bool_or(sync_state = 'sync')", host=B, **login)
    until("Patroni has its replicas", is_whole)
    return [sql("insert into w values (1)", host=host, **login) for host in HOSTS]


def sentinel(hosts: Hosts, port: int, down_after: int) -> list[Write]:
    for host in HOSTS:
        # Another name, so that only a lost host hits it: nothing would start it again.
        program = Path(f"{hosts.dir}/peer-redis")
        program.exists() or program.symlink_to("/usr/bin/redis-server")
        follow = [] if host == B else ["--replicaof", B, str(port)]
        hosts.start(host, str(program), "--port", str(port), "--protected-mode", "no", "--dbfilename", f"{host}-{port}.rdb", "--repl-diskless-sync-delay", "0", *follow)
    until("the replicas follow", lambda: all(redis.Redis(host, port).info()["master_link_status"] == "up" for host in (A, C)))
    for host in HOSTS:
        config = f"port {port + 20000}\nprotected-mode no\nsentinel monitor m {B} {port} 2\nsentinel down-after-milliseconds m {down_after}\n"
        Path(f"{hosts.dir}/{host}-{port}.conf").write_text(config)
        hosts.start(host, str(program), f"{host}-{port}.conf", "--sentinel")
    seen = lambda host: redis.Redis(host, port + 20000).sentinel_master("m")  # noqa: E731
    until("Sentinel knows all", lambda: all(seen(host)["num-other-sentinels"] == seen(host)["num-slaves"] == 2 for host in HOSTS))
    return [lambda client=redis.Redis(host, port): client.incr("n") for host in HOSTS]  # type: ignore[misc]


def seconds_after(fault: Callable[[], None], contenders: dict[str, list[Write]]) -> dict[str, float]:
    took: dict[str, float] = {}
    fault()
    began = time.monotonic()

    def client(name: str, write: Write) -> None:
        while name not in took:
            try:
                write()
                took.setdefault(name, time.monotonic() - began)
            except (psycopg2.Error, redis.RedisError):
                time.sleep(0.05)

    for name, writes in contenders.items():
        for write in writes:
            threading.Thread(target=client, args=(name, write), daemon=True).start()
    until(f"all take writes again; so far {took}", lambda: len(took) == len(contenders))
    return took


def one_round(scratch: str) -> tuple[dict[str, float], dict[str, float]]:
    hosts = Hosts(scratch)
    try:
        etcd(hosts)
        supervised = mainstay(hosts) | {name: patroni(hosts, *settings) for name, settings in PATRONI.items()}
        others = {name: sentinel(hosts, *settings) for name, settings in SENTINEL.items()}
        killed = seconds_after(lambda: hosts.kill([B], ("postgres", "redis-server")), supervised)
        # Patroni notes its synchronous replica again within one of its loops.
        time.sleep(22)
        return killed, seconds_after(lambda: hosts.ip(B, "link set eth0 down"), supervised | others)
    finally:
        hosts.end()


def main() -> None:
    rounds = arguments(rounds=10).rounds
    isolate()
    results = []
    for _ in range(rounds):
        with Scratch() as scratch:
            results.append(one_round(scratch))
            print(results[-1], flush=True)
    for title, event in (("Engine killed", 0), ("Host lost", 1)):
        for family, names in (("PostgreSQL", ["Mainstay, PostgreSQL", *PATRONI]), ("Redis", ["Mainstay, Redis", *SENTINEL])):
            rows = {name: [result[event][name] for result in results] for name in names if name in results[0][event]}
            table(f"{title}: {family}, seconds", rows)


main()
