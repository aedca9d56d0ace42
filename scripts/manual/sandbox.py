"""A machine of its own for each page, so that examples run with the paths, ports and host names that they have.

Its network has only the loopback interface, its processes end with it, and the root file system is read-only.
"""

import os
import subprocess
import sys
from pathlib import Path

# Process 1 has to reap the engines that lose their parent, which a waiting shell does.
UNSHARE = ["unshare", "--net", "--ipc", "--pid", "--mount-proc", "--kill-child", "bash", "-c", '"$@"; exit $?', "init"]
# These begin empty. They are as large as the disks that the examples expect, but take only the memory that is written.
EMPTY = [Path(name) for name in ("/var/lib", "/srv", "/mnt", "/run", "/tmp", "/dev/shm", "/sys/fs/cgroup")]


def is_possible() -> bool:
    return subprocess.run([*UNSHARE, "true"], check=False, capture_output=True).returncode == 0


def run(*command: str | Path) -> int:
    return subprocess.run([*UNSHARE, *command], check=False).returncode


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", "--no-mtab", *arguments], check=True)


def prepare(writable: Path, readable: list[Path]) -> None:
    """Call it in a process that `run` has started. The given directories stay visible wherever they are."""
    has_routes = len(Path("/proc/net/route").read_text().splitlines()) > 1
    if os.getppid() != 1 or has_routes:
        sys.exit("error: this process is not in a sandbox")
    kept = {path: os.open(path, os.O_PATH) for path in sorted({writable, *readable})}
    for place in EMPTY:
        mount("--types=tmpfs", "--options=size=1t", "tmpfs", place)
    for path, descriptor in kept.items():
        path.mkdir(parents=True, exist_ok=True)
        mount("--no-canonicalize", "--bind", f"/proc/{os.getpid()}/fd/{descriptor}", path)
        mount(f"--options=remount,bind,{'rw' if path == writable else 'ro'}", path)
    # Mainstay adds a system user for each cluster, and the fixtures add host names.
    for name in ("upper", "work"):
        Path("/run/etc", name).mkdir(parents=True)
    mount("--types=overlay", "--options=lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work", "overlay", "/etc")
    mount("--options=remount,bind,ro", "/")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
