"""Purging the package with all data, while the data directory is a mount point."""

from guest import expect
from server import DATA, Server


def on_a_mount_point(server: Server) -> None:
    guest = server.guest
    expect(server.cache, "there is no cluster")
    expect(guest.succeeds(f"mountpoint -q {DATA}"), "the data directory is no mount point")
    guest.run("""echo 'mainstay mainstay/delete-data boolean true' | debconf-set-selections
        DEBIAN_FRONTEND=noninteractive dpkg --purge mainstay""")
    for what, command in {
        "files": f"ls -A {DATA}",
        "users": "getent passwd | grep ^mainstay-",
        "groups": "getent group | grep ^mainstay-",
        "processes": "pgrep -lx 'mainstay|postgres|valkey-server'",
        "control groups": "ls -d /sys/fs/cgroup/mainstay/*/",
    }.items():
        left = guest.run(f"{command} || true")
        expect(not left, f"{what} are left: {left}")
