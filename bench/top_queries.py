"""What top queries and the slow log cost: throughput of a new cluster against one with both turned off.

Both work at the same time on one core, so that both feel the same noise and the processor is the limit.
"""

import os
import re
from concurrent.futures import ThreadPoolExecutor

from common import Mainstay, arguments, pg, run, table

SECONDS = "5"
OFF = {
    "postgres": ["pg_stat_statements.track=none", "log_min_duration_statement=-1", "log_lock_waits=off"],
    "mariadb": ["performance_schema=off", "slow_query_log=off"],
    "mysql": ["performance_schema=off", "slow_query_log=off"],
}


def load(m: Mainstay, cluster: str, engine: str, *, prepares: bool = False) -> str:
    """Goes to the node itself, where the cost is not hidden by that of the endpoint."""
    login = m.cli("cluster", "credentials", cluster)
    node = m.cli("cluster", "show", cluster)["nodes"][0]
    host, port = node["address"], str(node["port"])
    if engine == "postgres":
        work = ["-i", "-s", "2"] if prepares else ["-n", "-c", "1", "-T", SECONDS]
        env = {**os.environ, "PGPASSWORD": login["password"], "PGOPTIONS": "-c synchronous_commit=off"}
        return str(run(pg("pgbench"), "-h", host, "-p", port, "-U", login["user"], *work, login["database"], env=env))
    options = f"mysql-host={host}\nmysql-port={port}\nmysql-user={login['user']}\nmysql-password={login['password']}\n"
    work = [f"--mysql-db={login['database']}", "--db-ps-mode=disable", "--table-size=20000", "--threads=1", f"--time={SECONDS}"]
    return str(run("sysbench", "--config-file=/dev/stdin", "oltp_read_write", *work, "prepare" if prepares else "run", stdin=options))


def throughput(output: str) -> float:
    found = re.search(r"tps = ([\d.]+)|transactions: .*\(([\d.]+) per sec", output)
    if not found:
        raise SystemExit(output)
    return float(found[1] or found[2])


def main() -> None:
    a = arguments(5, named=["engine"])
    os.sched_setaffinity(0, [max(os.sched_getaffinity(0))])
    with Mainstay() as m, ThreadPoolExecutor() as pool:
        rounds: dict[str, list[float]] = {"watched": [], "unwatched": []}
        for cluster, settings in zip(rounds, [[], OFF[a.engine]], strict=True):
            m.cli("cluster", "create", cluster, "--engine", a.engine, *(f"--set={setting}" for setting in settings))
            load(m, cluster, a.engine, prepares=True)
        for _ in range(a.rounds):
            for values, output in zip(rounds.values(), pool.map(lambda cluster: load(m, cluster, a.engine), rounds), strict=True):
                values.append(throughput(output))
        table(f"Top queries of {a.engine}, transactions a second", {"Mainstay": rounds["watched"], "turned off": rounds["unwatched"]})


main()
