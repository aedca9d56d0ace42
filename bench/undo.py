"""The undo of an UPDATE of 100,000 rows, beside a point-in-time restore by pgBackRest and a join by hand.

The database has --size GB of other tables, which are vacuumed so that no round meets autovacuum.
It also measures how soon a change is listed.
With --rows 10000000, the peak of Mainstay's memory is the figure that matters.
"""

import shutil
import time
from contextlib import ExitStack
from functools import partial
from typing import Any

from common import Mainstay, Scratch, describe_steps, parser, run, same, scale_of_size, shuffled, table
from peers import PgBackRest, Postgres

MISTAKE = "UPDATE orders SET cents = 0"
# Otherwise each round would have the dead rows of the earlier ones.
COMPACT = "VACUUM (FULL, ANALYZE) orders"
SUM = "SELECT sum(cents) FROM orders"
TIMEOUT_SECONDS = 300


def create_orders(rows: int) -> str:
    return f"""CREATE TABLE orders (id int PRIMARY KEY, customer text, cents int);
        INSERT INTO orders SELECT g, md5(g::text), 1 + g % 1000 FROM generate_series(1, {rows}) g"""


def wait_until_listed(m: Mainstay, known: int) -> list[Any]:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while len(changes := m.get("/clusters/shop/changes")["items"]) <= known:
        if time.monotonic() > deadline:
            raise SystemExit("the change was not listed")
        time.sleep(0.1)
    return list(changes)


def undo(m: Mainstay, listed: list[float]) -> float:
    """Returns the seconds of the undo, and adds those until the mistake was listed to `listed`."""
    m.psql("shop", COMPACT)
    expected = m.psql("shop", SUM)
    m.cli("backup", "create", "shop")
    known = len(m.get("/clusters/shop/changes")["items"])
    m.psql("shop", MISTAKE)
    began = time.monotonic()
    change = wait_until_listed(m, known)[0]
    listed.append(time.monotonic() - began)
    seconds, _ = m.timed("change", "undo", change["id"], "--yes")
    print("steps:", describe_steps(m.cli("operation", "show", m.operation("undo_change")["id"])["steps"]), flush=True)
    same("the orders after the undo", m.psql("shop", SUM), expected)
    wait_until_listed(m, known + 1)
    return float(seconds)


def repair_by_hand(server: Postgres, peer: PgBackRest, scratch: str) -> float:
    """The peer is told the exact time of the mistake."""
    server.psql(COMPACT)
    expected = server.psql(SUM)
    server.psql("UPDATE orders SET cents = cents WHERE id = 1")
    peer.backup()
    # pgBackRest knows the end of a backup only to the second.
    time.sleep(1)
    moment = server.psql("SELECT now()")
    server.psql(MISTAKE)
    server.psql("SELECT pg_switch_wal()")
    while server.psql("SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'") != "0":
        time.sleep(0.1)
    data, rows = f"{scratch}/restored", f"{scratch}/orders.csv"
    began = time.monotonic()
    peer.restore(data, "--type=time", f"--target={moment}", "--target-action=pause", "--archive-mode=off")
    with open(f"{data}/postgresql.auto.conf", "a") as settings:
        settings.write("port = 5433\n")
    server.start(data)
    restored = ["psql", "-h", server.host, "-p", "5433", "-U", "postgres", "-Atqc"]
    while run(*restored, "SELECT pg_is_wal_replay_paused()").strip() != "t":
        time.sleep(0.02)
    run(*restored, f"COPY (SELECT id, cents FROM orders) TO '{rows}'")
    server.psql(
        f"""CREATE TEMP TABLE earlier (id int, cents int); COPY earlier FROM '{rows}';
        UPDATE orders o SET cents = e.cents FROM earlier e WHERE e.id = o.id AND o.cents = 0"""
    )
    seconds = time.monotonic() - began
    same("the orders after the join", server.psql(SUM), expected)
    server.stop(data)
    shutil.rmtree(data)
    return seconds


def main() -> None:
    options_parser = parser(3, sizes=[1], description=__doc__)
    options_parser.add_argument("--rows", type=int, default=100_000)
    options_parser.add_argument("--without-peer", action="store_true")
    options = options_parser.parse_args()
    for size in options.sizes:
        fill = ["-i", "-q", "-I", "dtGvp", "-s", str(scale_of_size(size))]
        title = f"Undo of {options.rows} rows beside {size} GB"
        with Mainstay() as m, Scratch() as scratch, ExitStack() as stack:
            m.cli("cluster", "create", "shop", "--engine", "postgres")
            m.pgbench("shop", *fill)
            m.psql("shop", create_orders(options.rows))
            m.cli("cluster", "pitr", "on", "shop")
            listed: list[float] = []
            contestants = {"Mainstay": partial(undo, m, listed)}
            if not options.without_peer:
                server = Postgres(scratch)
                stack.callback(server.stop)
                server.pgbench(*fill)
                server.psql(create_orders(options.rows))
                contestants["pgBackRest and a join"] = partial(repair_by_hand, server, PgBackRest(scratch, server), scratch)
            seconds: dict[str, list[float]] = {name: [] for name in contestants}
            for _ in range(options.rounds):
                for name, repair in shuffled(contestants):
                    seconds[name].append(repair())
            memory = f"Mainstay's memory was at most {m.peak_memory() >> 20} MiB, with its backups."
        table(f"{title}, seconds", seconds, memory)
        table("Time until a change is listed, seconds", {"Mainstay": listed})


if __name__ == "__main__":
    main()
