"""What the list of changes costs: reading them while pgbench writes, listing a week, and Valkey's writes with and without PITR."""

import json
import os
import re
import sqlite3
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from common import Mainstay, parser, run, same, table

# A cluster that writes 1 MB of WAL a second has this many parts in a day.
PARTS_PER_DAY = 1300
CHANGES_PER_PART = 5
READING = re.compile(r"read the changes.*seconds=([\d.e-]+)")


def reading_seconds(m: Mainstay) -> float:
    return sum(map(float, READING.findall(Path(m.dir, "up.log").read_text())))


def reading_share(m: Mainstay, seconds: int) -> float:
    """Returns the time for which one thread has read changes, in percent of the time of all cores."""
    time.sleep(11)
    before = reading_seconds(m)
    m.pgbench("shop", "-c", "8", "-j", "2", "-T", str(seconds))
    time.sleep(11)
    spent = reading_seconds(m) - before
    same("changes were read", spent > 0, True)
    return 100 * spent / seconds / (os.cpu_count() or 1)


def add_week(m: Mainstay) -> None:
    """Copies the records of one part and one change, as an earlier chain of seven days."""
    with sqlite3.connect(f"{m.dir}/data/mainstay.db", timeout=30) as db:
        part = json.loads(db.execute("SELECT doc FROM log_parts").fetchone()[0])
        stored = json.loads(db.execute("SELECT doc FROM data_changes WHERE notable = 1").fetchone()[0])
        start = datetime.now(UTC) - timedelta(days=7)
        for number in range(7 * PARTS_PER_DAY):
            until = start + timedelta(days=number / PARTS_PER_DAY)
            micros = int(until.timestamp() * 1e6)
            part |= {"id": f"bk_{number:026}", "line": "week", "from": number, "to": number + 1, "until": until.isoformat()}
            db.execute(
                "INSERT INTO log_parts VALUES (?, ?, ?, ?, ?)", (part["id"], part["cluster"], part["storage"], micros, json.dumps(part))
            )
            for index in range(CHANGES_PER_PART):
                stored |= {"id": f"ch_{number}x{index}", "change": stored["change"] | {"at": until.isoformat()}}
                db.execute(
                    "INSERT INTO data_changes VALUES (?, ?, ?, 1, ?)", (stored["id"], part["cluster"], micros - index, json.dumps(stored))
                )


def list_seconds(m: Mainstay) -> float:
    seconds, changes = m.timed("change", "list", "shop")
    same("the changes on the first page", len(changes), 50)
    return float(seconds)


def sets_per_second(m: Mainstay, is_on: bool, requests: int) -> float:
    m.cli("cluster", "pitr", "on" if is_on else "off", "cache", "--yes")
    time.sleep(11)
    login = m.cli("cluster", "credentials", "cache")
    target = ["-h", login["host"], "-p", str(login["port"]), "--user", login["user"], "-a", login["password"]]
    output = run("redis-benchmark", *target, "--csv", "-t", "set", "-r", "100000", "-d", "100", "-n", str(requests))
    return float(output.splitlines()[-1].split(",")[1].strip('"'))


def main() -> None:
    options_parser = parser(3, description=__doc__)
    options_parser.add_argument("--seconds", type=int, default=30, help="keep it at several rounds of archiving")
    options = options_parser.parse_args()
    rounds = range(options.rounds)
    with Mainstay(flags=["--log", "mainstay_agent::wal=debug"]) as m:
        m.cli("cluster", "create", "shop", "--engine", "postgres", "--pitr")
        m.pgbench("shop", "-i", "-q", "-s", str(options.scale))
        m.psql("shop", "UPDATE pgbench_tellers SET tbalance = 1")
        table("Reading changes while pgbench writes, % of all cores", {"Mainstay": [reading_share(m, options.seconds) for _ in rounds]})
        add_week(m)
        table("List of a week, seconds", {"Mainstay": [list_seconds(m) for _ in rounds]}, f"The week has {7 * PARTS_PER_DAY} parts.")
    with Mainstay() as m:
        m.cli("cluster", "create", "cache", "--engine", "valkey")
        requests = int(sets_per_second(m, False, 100_000) * options.seconds)
        pairs = [[sets_per_second(m, is_on, requests) for is_on in (True, False)] for _ in rounds]
        table("Valkey through the endpoint, SET per second", {"with PITR": [on for on, _ in pairs], "without": [off for _, off in pairs]})


if __name__ == "__main__":
    main()
