"""What must hold after a clean reboot, and after a restart of the system's firewall."""

from guest import expect, until
from server import DATA, Server

# Its time begins when Mainstay could start.
SLOW_DISK = """[Unit]
DefaultDependencies=no
After=basic.target network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sleep 60"""


def store_a_key(server: Server) -> None:
    expect(server.valkey("SET kept yes") == "OK", "the cluster does not store a key")


def delay_the_disk(server: Server) -> None:
    """The data directory's disk gets `nofail`, as volumes in a cloud have, and is mounted 60 s late at the next boot."""
    store_a_key(server)
    server.guest.run(f"""echo '{SLOW_DISK}' >/etc/systemd/system/slow-disk.service
        sed -i '/^.dev.vda /s/defaults/nofail,x-systemd.requires=slow-disk.service/' /etc/fstab""")


def waited_for_the_disk(server: Server) -> None:
    guest = server.guest
    until("the disk is mounted", lambda: guest.succeeds(f"mountpoint -q {DATA}"))
    expect(guest.succeeds("systemctl -q is-active slow-disk"), "the disk was not late")
    below = guest.run(f"mkdir -p /run/below; unshare -m sh -c 'mount --bind / /run/below && ls -A /run/below{DATA}'").split()
    expect("key" not in below, f"Mainstay made a new installation below the mount point: {below}")
    until("the cluster answers", lambda: server.valkey("GET kept") == "yes")


def released_the_disk(server: Server) -> None:
    log = server.guest.run("journalctl -q -b -1 -o cat -u var-lib-mainstay.mount")
    expect("is busy" not in log, f"the disk was still in use at shutdown: {log}")
    expect("Unmounted" in log, f"the disk was not unmounted at shutdown: {log}")


def note_the_crashes(server: Server) -> None:
    store_a_key(server)
    server.crashes = crashes(server)


def crashes(server: Server) -> dict[str, str]:
    return {entry["id"]: entry["detail"] for entry in server.guest.mainstay("audit list --action engineCrashed")}


def recorded_no_crash(server: Server) -> None:
    until("the cluster answers", lambda: server.valkey("GET kept") == "yes")
    until("all clusters run", lambda: all(each["status"] in ("running", "degraded") for each in server.guest.mainstay("cluster list")))
    # A crash is recorded once its node runs again.
    server.guest.run("sleep 20")
    new = [detail for entry, detail in crashes(server).items() if entry not in server.crashes]
    expect(not new, f"the reboot is recorded as a crash: {new}")


def reaches_the_node(server: Server, user: str) -> bool:
    return "NOAUTH" in server.guest.run(f"setpriv --reuid {user} timeout 20 valkey-cli {server.guarded} PING 2>&1 || true")


def is_guarded(server: Server) -> bool:
    """The node's own port is open to root, and closed to a local user outside the allow-list."""
    return reaches_the_node(server, "root") and not reaches_the_node(server, "nobody")


def guard_a_node(server: Server) -> None:
    expect(server.guarded, "the node has no address")
    server.guest.within_a_minute("the node's port is closed to other users", lambda: is_guarded(server))


def guarded_from_the_start(server: Server) -> None:
    until("the node answers root", lambda: reaches_the_node(server, "root"))
    expect(not reaches_the_node(server, "nobody"), "the node's port is open to any local user after a reboot")


def guarded_after_a_flush(server: Server) -> None:
    """Debian's configuration of nftables flushes all rules."""
    expect(server.guarded, "the node has no address")
    server.await_ready()
    server.guest.mainstay("cluster allow guarded --add 198.51.100.0/24 --yes")
    guard_a_node(server)
    server.guest.run("grep -q '^flush ruleset' /etc/nftables.conf; systemctl restart nftables")
    server.guest.within_a_minute("the node's port is closed again after `systemctl restart nftables`", lambda: is_guarded(server))
