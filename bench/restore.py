"""Restore until the engine answers, and the time the service is away during a restore in place. Peers bring the same
data back with their own tool, and then the server is started on it, until it answers."""
from peers import *


def answering(server, target, dir):
    """Seconds from the start of a server on restored files until it answers."""
    inside = next((p for p, _, files in os.walk(target) if "PG_VERSION" in files and "global" in os.listdir(p)), None)
    if os.path.exists(f"{inside}/postmaster.pid"):
        os.unlink(f"{inside}/postmaster.pid")
    os.chmod(target, 0o755)
    run("chown", "-R", USER or str(os.getuid()), target); os.chmod(inside, 0o700)
    with open(inside + "/postgresql.conf", "a") as f:
        f.write(f"listen_addresses='{server.host}'\nport=5433\nunix_socket_directories='{server.sock}'\narchive_mode=off\n")
    began = time.monotonic()
    server.start(inside)
    seconds = time.monotonic() - began
    server.stop(inside)
    return seconds


def back_up(m, scale):
    """A backup of the primary, and one of its replica."""
    m.cli("cluster", "create", "pg-r", "--engine", "postgres", "--replicas", "1")
    m.pgbench("pg-r", "-i", "-q", "-s", str(scale))
    # The primary has written no checkpoint since the load.
    with_log = m.cli("backup", "create", "pg-r")
    m.cli("cluster", "backup-policy", "pg-r", "--from", "primary")
    return m.cli("backup", "create", "pg-r"), with_log


def main():
    a = arguments(3, against=True)
    rows, of_replica, away, whole = {}, {}, {OURS: []}, {}
    with installations(a) as servers, Scratch() as d:
        backups = {name: back_up(m, a.scale) for name, m in servers.items()}
        raw = Postgres(d)
        try:
            raw.pgbench("-i", "-q", "-s", str(a.scale)); raw.psql("checkpoint")
            peers = [make(d, raw) for make in ([PgBackRest] if a.main_peer else PEERS)]
            for peer in peers:
                peer.backup()
            for i in range(a.rounds):
                for name, m in shuffled(servers):
                    for results, backup in zip((rows, of_replica), backups[name]):
                        os.sync()
                        figure, _ = ours(m, lambda: m.cli("restore", "run", backup["id"], "--new", f"pg-n{i}"))
                        results.setdefault(name, []).append(figure); m.drop(f"pg-n{i}")
                    whole.setdefault(name, []).append(m.timed("restore", "run", backups[name][0]["id"], "--to", "pg-r", "--yes")[0])
                    away.setdefault(name, []).append(m.operation("restore_in_place")["output"]["away_seconds"])
                for peer in random.sample(peers, len(peers)):
                    target = f"{d}/out"
                    os.sync()
                    figure = peer.restore(target)
                    figure["seconds"] += answering(raw, target, d)
                    rows.setdefault(peer.name, []).append(figure); shutil.rmtree(target)
        finally:
            raw.stop()
    plain, with_log = (f"{backup['data_bytes'] / 1e6:.0f} MB" for backup in backups[OURS])
    figures("Restore of PostgreSQL to a new cluster until it answers", rows, f"{plain}.")
    figures("Restore of a replica's backup", of_replica | {PgBackRest.name: rows[PgBackRest.name]}, f"{with_log}, right after a bulk load.")
    table("Restore in place, seconds the service is away", away, f"The whole of it with safety backup and the replica seeded again: {statistics.median(whole[OURS]):.1f} s.")


main()
