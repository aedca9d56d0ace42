"""An upgrade from the package of the last release, under writers."""

import shlex

from guest import expect, say, until
from server import Server

WRITERS = ("postgres-stays", "postgres-returns", "valkey-stays", "valkey-returns")


def await_writes(server: Server) -> None:
    """Each writer gets three more writes acknowledged, and none has failed."""

    def counts() -> list[int]:
        return [int(line) for line in server.guest.run(f"for w in {' '.join(WRITERS)}; do wc -l </run/writers/$w; done").split()]

    def failures() -> str:
        return server.guest.run("cat /run/writers/failures")

    before = counts()
    until("all writers have written", lambda: failures() or all(now >= then + 3 for now, then in zip(counts(), before, strict=True)))
    expect(not failures(), f"a writer failed: {failures()}")


def under_writers(server: Server) -> None:
    guest = server.guest
    server.sql("CREATE TABLE written (writer text, n int)")
    guest.run(f"""mkdir /run/writers; cd /run/writers; touch failures {" ".join(WRITERS)}
        setsid -f /srv/writers.sh {shlex.quote(server.shop)} {shlex.quote(server.cache)} >/dev/null 2>&1""")
    try:
        await_writes(server)
        server.install("new")
        is_new = guest.succeeds("[ /proc/$(systemctl show -P MainPID mainstay)/exe -ef /usr/bin/mainstay ]")
        expect(is_new, "the service still runs the old program")
        # Some seconds after its start, Mainstay replaces a gateway that can hand its connections over.
        guest.run("sleep 20")
        await_writes(server)
    finally:
        guest.run("touch /run/writers/stop")
    until("the writers have ended", lambda: guest.succeeds("[ -e /run/writers/ended ]"))
    failures = guest.run("cat /run/writers/failures")
    expect(not failures, f"a writer failed: {failures}")
    for writer in WRITERS:
        acknowledged = guest.run(f"cat /run/writers/{writer}").split()
        query = f"SELECT n FROM written WHERE writer = '{writer}' ORDER BY n"
        stored = (server.sql(query) if writer.startswith("postgres") else server.valkey(f"LRANGE {writer} 0 -1")).split()
        expect(stored == acknowledged, f"{len(acknowledged)} writes of {writer} were acknowledged, but other {len(stored)} are stored")
        say(f"all {len(stored)} writes of {writer} are stored")
