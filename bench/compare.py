"""This build beside another program of Mainstay, in the same rounds: a backup, a restore, the endpoint, and the API with many clusters."""

import http.client
import random
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from common import Mainstay, arguments, figure, publish
from endpoint import Address, Login, pgbench, redis_benchmark

CLUSTERS = 30
REQUESTS = 50
PATHS = ["/clusters?limit=100", "/clusters/cache-7", "/backups?limit=100", "/operations?limit=100"]

# Returns a time, so less is better.
Measure = Callable[[Mainstay], float]


def backup_seconds(server: Mainstay) -> float:
    # A new sort order changes every page, so that the backup stores all data again.
    server.psql("sql", "create table next as select * from pgbench_accounts order by random()")
    server.psql("sql", "drop table if exists shuffled; alter table next rename to shuffled")
    return float(server.timed("backup", "create", "sql")[0])


def restore_seconds(server: Mainstay) -> float:
    backup = server.cli("backup", "create", "sql")["id"]
    seconds = server.timed("restore", "run", backup, "--new", "restored", "--yes")[0]
    server.drop("restored")
    return float(seconds)


def microseconds_per_query(cluster: str, load: Callable[[Login, str, Address], float], flags: str, server: Mainstay) -> float:
    login = server.cli("cluster", "credentials", cluster)
    return 1e6 / load(login, flags, (login["host"], login["port"]))


def milliseconds_per_request(path: str, server: Mainstay) -> float:
    connection = http.client.HTTPConnection(server.url.removeprefix("http://"), timeout=60)
    times = []
    for _ in range(REQUESTS):
        started = time.monotonic()
        connection.request("GET", f"/api/v1{path}", headers={"Authorization": f"Bearer {server.env['MAINSTAY_TOKEN']}"})
        response = connection.getresponse()
        body = response.read()
        times.append(time.monotonic() - started)
        if response.status != http.client.OK:
            raise SystemExit(f"GET {path}: {response.status}: {body[:300]!r}")
    connection.close()
    return 1000 * statistics.median(times)


def add_cluster(server: Mainstay, number: int) -> None:
    server.cli("cluster", "create", f"cache-{number}", "--engine", "redis")
    server.cli("backup", "create", f"cache-{number}")


def row(name: str, measure: Measure, servers: list[Mainstay], rounds: int) -> str:
    ours, other = servers
    results = [{server: measure(server) for server in random.sample(servers, 2)} for _ in range(rounds)]
    medians = [figure(statistics.median(result[server] for result in results)) for server in servers]
    ratios = [result[ours] / result[other] for result in results]
    return f"| {name} | {medians[0]} | {medians[1]} | {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |"


def rows(servers: list[Mainstay], rounds: int, scale: int) -> Iterator[str]:
    for server in servers:
        server.cli("cluster", "create", "sql", "--engine", "postgres")
        server.cli("cluster", "create", "cache", "--engine", "redis")
        server.pgbench("sql", "-i", "-q", "-s", str(scale))
    yield row("backup of PostgreSQL, s", backup_seconds, servers, rounds)
    yield row("its restore, s", restore_seconds, servers, rounds)
    for cluster, load, flags in [("sql", pgbench, "-S -M prepared -c 16"), ("cache", redis_benchmark, "-t get -n 40000")]:
        name = f"endpoint, `{load.__name__.replace('_', '-')} {flags}`, µs"
        yield row(name, partial(microseconds_per_query, cluster, load, flags), servers, rounds)
    for server in servers:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(partial(add_cluster, server), range(CLUSTERS)))
    for path in PATHS:
        yield row(f"`GET {path}` with {CLUSTERS} clusters, ms", partial(milliseconds_per_request, path), servers, rounds)


def main() -> None:
    options = arguments(rounds=7, scale=10, named=["other"])
    lines = ["| | this | other | this / other |", "|---|---|---|---|"]
    flags = ["--disable-task", "schedule,self_backup,drill"]
    with Mainstay(flags=flags) as ours, Mainstay(flags=flags, program=options.other) as other:
        for line in rows([ours, other], options.rounds, options.scale):
            print(line, file=sys.stderr, flush=True)
            lines.append(line)
    publish("Times beside another program", lines, f"Medians of {options.rounds} rounds.")


if __name__ == "__main__":
    main()
