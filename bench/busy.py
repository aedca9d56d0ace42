"""How long a backup and its restore test take while eight clients keep all processors busy, and what that costs the clients."""

import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable

from common import Mainstay, arguments, pg, publish

CLUSTER = "shop"
CLIENTS = 8
QUIET_SECONDS = 5
# The servers do the work, so that all clients are ready to run all the time.
QUERY = "\\set a random(1, 90000)\nSELECT sum(abalance) FROM pgbench_accounts WHERE aid BETWEEN :a AND :a + 5000;\n"


def duration(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def under_load(m: Mainstay, work: Callable[[], object]) -> tuple[float, float, float]:
    """The seconds that `work` took, and meanwhile the clients' transactions a second and their 99th percentile in ms."""
    login = m.cli("cluster", "credentials", CLUSTER)
    with tempfile.TemporaryDirectory() as logs:
        with open(os.path.join(logs, "query.sql"), "w") as script:
            script.write(QUERY)
        command = [pg("pgbench"), "-n", "-f", "query.sql", "-c", str(CLIENTS), "-j", "2", "-T", "3600", "--log"]
        command += ["-h", login["host"], "-p", str(login["port"]), "-U", login["user"], login["database"]]
        environment = dict(os.environ, PGPASSWORD=login["password"])
        clients = subprocess.Popen(command, cwd=logs, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            time.sleep(1)
            began = time.time()
            took = duration(work)
            # The end of the log is lost in a buffer.
            time.sleep(1)
        finally:
            clients.terminate()
            clients.wait()
        latencies = []
        for name in set(os.listdir(logs)) - {"query.sql"}:
            with open(os.path.join(logs, name)) as log:
                rows = [line.split() for line in log if line.endswith("\n")]
            latencies += [int(row[2]) / 1000 for row in rows if began <= int(row[4]) + int(row[5]) / 1e6 <= began + took]
    return took, len(latencies) / took, statistics.quantiles(latencies, n=100)[98]


def main() -> None:
    options = arguments(3)
    with Mainstay() as m:
        m.cli("cluster", "create", CLUSTER, "--engine", "postgres")
        m.pgbench(CLUSTER, "-i", "-q", "-s", str(options.scale))
        backup = m.cli("backup", "create", CLUSTER)["id"]
        # Each backup gets an empty storage, where it has to store all data.
        storages = [f"empty-{n}" for n in range(2 * options.rounds)]
        for name in storages:
            m.cli("storage", "add", name, "--kind", "local", "--path", f"{m.dir}/{name}")
        works: dict[str, Callable[[], object]] = {
            "backup": lambda: m.cli("backup", "create", CLUSTER, "--storage", storages.pop()),
            "restore test": lambda: m.cli("backup", "test", backup),
        }
        rounds: dict[str, list[list[float]]] = {name: [] for name in works}
        for _ in range(options.rounds):
            _, usual_rate, usual_latency = under_load(m, lambda: time.sleep(QUIET_SECONDS))
            for name, work in works.items():
                idle = duration(work)
                busy, rate, latency = under_load(m, work)
                rounds[name].append([idle, busy, busy / idle, rate / usual_rate, latency / usual_latency])
    lines = ["| | idle, s | busy, s | busy / idle | clients' throughput | clients' 99th percentile |", "|---|---|---|---|---|---|"]
    for name, rows in rounds.items():
        lines.append(f"| {name} | " + " | ".join(f"{statistics.median(column):.2f}" for column in zip(*rows, strict=True)) + " |")
    note = (
        f"{CLIENTS} clients sum ranges of rows at scale {options.scale}; medians of {options.rounds} rounds. "
        "The clients' columns are ratios to the same load alone."
    )
    publish("Backups on a busy machine", lines, note)


if __name__ == "__main__":
    main()
