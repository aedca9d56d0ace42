"""Power cuts in the middle of a backup and of a restore. `pg_dump` judges the data."""

import shlex
from datetime import datetime
from typing import Any

from guest import expect, say
from server import DATA, Server

# Random bytes, which neither compress nor are in an earlier backup.
FILL = """CREATE TABLE IF NOT EXISTS things (id uuid PRIMARY KEY, body bytea);
    INSERT INTO things SELECT gen_random_uuid(), (SELECT string_agg(uuid_send(gen_random_uuid()), '') FROM generate_series(n, n + 63))
    FROM generate_series(1, 1000) n"""


def dump(server: Server, url: str) -> str:
    # The lines that begin with a backslash have a random key.
    return server.guest.run(f"set -o pipefail; pg_dump -O -x {shlex.quote(url)} | grep -vE '^.(un)?restrict ' | sha256sum")


def cut_during(server: Server, command: str, moment: str, step: str) -> Any:
    """Starts an operation, and cuts the power once the shell condition `moment` holds. Returns the operation as it ends afterwards."""
    guest = server.guest
    # From here on, the kernel writes to the disks only what somebody syncs.
    guest.run(f"sync; sysctl -q vm.dirty_writeback_centisecs=0; mount -o remount,commit=600 {DATA}; touch /run/begun")
    operation = guest.mainstay(f"{command} --no-wait")["id"]
    say(f"waiting for the moment of the cut in `{command}`")
    # Mainstay stands still until the cut, so that it cannot finish meanwhile.
    guest.run(f"main=$(systemctl show -P MainPID mainstay); until {moment}; do sleep 0.2; done; kill -STOP $main")
    guest.cut_power()
    guest.boot()
    booted = int(guest.run("sed -n 's/^btime //p' /proc/stat"))
    server.await_ready()
    guest.mainstay("storage set local --bandwidth none")
    ended = server.await_end(operation)
    say(f"the operation has {ended['status']}: {ended['error'] or ended['sentence']}")
    expect(ended["status"] in ("succeeded", "failed"), f"the operation neither went on nor failed cleanly: {ended}")
    spanning = next(each for each in ended["steps"] if each["name"] == step)
    times = [datetime.fromisoformat(time).timestamp() for time in (ended["created_at"], spanning["finished_at"] or ended["finished_at"])]
    expect(times[0] < booted < times[1], f"the cut came only after the step {step}: {ended}")
    server.await_shop()
    return ended


def good_backups(server: Server) -> list[str]:
    backups = server.guest.mainstay("backup list shop")
    expect(all(backup["status"] != "running" for backup in backups), f"a backup is still shown as running: {backups}")
    return [backup["id"] for backup in backups if backup["status"] in ("completed", "partial")]


def in_a_backup(server: Server) -> None:
    """The cut comes when the storage has the backup's first pack of data."""
    guest = server.guest
    server.await_shop()
    server.sql(FILL)
    before = dump(server, server.shop)
    guest.mainstay("storage set local --bandwidth 500kB/s")
    cluster = guest.mainstay("cluster show shop")["id"]
    has_pack = f"find {DATA}/storages/local -path '*{cluster}*/data/*' -type f -size +100k -newer /run/begun | grep -q ."
    ended = cut_during(server, "backup create shop", has_pack, "capture")
    expect(dump(server, server.shop) == before, "the cluster's data has changed")
    good = good_backups(server)
    expect(len(good) == (ended["status"] == "succeeded"), f"the backup has {ended['status']}, and these are shown as good: {good}")
    backup = good[0] if good else guest.mainstay("backup create shop")["id"]
    say("restoring the backup")
    guest.mainstay(f"backup verify {backup}")
    server.sql("DELETE FROM things")
    guest.mainstay(f"restore run {backup} --to shop --yes")
    expect(dump(server, server.shop) == before, f"{backup} is shown as good, but restores other data")
    server.backup = backup, before


def in_a_restore(server: Server) -> None:
    """The cut comes when the restored data has just replaced the old. All of it must be on the disk by then."""
    guest = server.guest
    server.await_shop()
    if not server.backup:
        say("making a backup")
        server.sql(FILL)
        server.backup = guest.mainstay("backup create shop")["id"], dump(server, server.shop)
    backup, backed_up = server.backup
    server.sql("DELETE FROM things WHERE id < '80000000-0000-0000-0000-000000000000'")
    replaced = dump(server, server.shop)
    expect(replaced != backed_up, "the dump does not show a change of the data")
    aside = f"{DATA}/nodes/*/previous-*"
    guest.run(f"echo {aside} >/run/aside")
    ended = cut_during(server, f"restore run {backup} --to shop --yes", f'[ "$(echo {aside})" != "$(</run/aside)" ]', "start")
    wanted = backed_up if ended["status"] == "succeeded" else replaced
    expect(dump(server, server.shop) == wanted, f"the restore has {ended['status']}, but the cluster has other data")
    restores = guest.mainstay("restore list shop")
    expect(all(restore["status"] != "running" for restore in restores), f"a restore is still shown as running: {restores}")
    if ended["status"] == "succeeded":
        say("undoing the restore")
        guest.mainstay(f"restore undo {ended['output']['restore']} --yes")
        expect(dump(server, server.shop) == replaced, "the replaced data did not survive")
