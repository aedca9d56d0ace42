"""Backup and restore of PostgreSQL at one size after the other: time and memory. `size.py 300mb|3gb|10gb`; the table has all
sizes that were measured so far."""
from peers import *

SCALES = {"300mb": 20, "3gb": 200, "10gb": 680}
SUM = "select count(*), sum(aid::bigint), sum(abalance::bigint) from pgbench_accounts"
KEPT = os.path.join(ROOT, "bench/out/sizes.json")


def once(scale: int) -> tuple[Figure, Figure, int]:
    """A first backup, and its restore to a new cluster."""
    with Mainstay() as m:
        m.cli("cluster", "create", "pg-s", "--engine", "postgres")
        # The repository is made before anything is timed.
        m.cli("backup", "create", "pg-s")
        m.pgbench("pg-s", "-i", "-q", "-s", str(scale))
        wanted = m.psql("pg-s", SUM)
        backup, made = ours(m, lambda: m.cli("backup", "create", "pg-s"))
        restore, _ = ours(m, lambda: m.cli("restore", "run", made["id"], "--new", "pg-t"))
        same("restored", m.psql("pg-t", SUM), wanted)
        return backup, restore, made["data_bytes"]


def main() -> None:
    a = arguments(1, named=("size",))
    rounds = [once(SCALES[a.size]) for _ in range(a.rounds)]
    middle = lambda at, key: statistics.median(r[at][key] for r in rounds)
    found = {"gb": rounds[0][2] / 1e9, "rounds": a.rounds}
    for at, what in enumerate(("backup", "restore")):
        found |= {f"{what}_{key}": middle(at, key) for key in ("seconds", "rss")}
    os.makedirs(os.path.dirname(KEPT), exist_ok=True)
    kept = {}
    if os.path.exists(KEPT):
        with open(KEPT) as f:
            kept = json.load(f)
    kept[a.size] = found
    with open(KEPT, "w") as f:
        json.dump(kept, f, indent=1)
    lines = ["| data | backup, s (s for 1 GB) | memory, MB | restore, s (s for 1 GB) | memory, MB | rounds |", "|---|---|---|---|---|---|"]
    for row in (kept[size] for size in SCALES if size in kept):
        cells = [f"{row['gb']:.2g} GB"]
        for what in ("backup", "restore"):
            seconds = row[f"{what}_seconds"]
            cells += [f"{seconds:.3g} ({seconds / row['gb']:.2g})", f"{row[f'{what}_rss'] / 1e6:.0f}"]
        lines.append(f"| {' | '.join(cells)} | {row['rounds']} |")
    publish("Backup and restore of PostgreSQL by size", lines, "")


main()
