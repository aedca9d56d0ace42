"""Test hosts: their files, and the part of cloud-init."""

import json
import os
import re
import shutil
import stat
from dataclasses import dataclass, field
from pathlib import Path
from uuid import uuid4

from network import SCRIPTS, Filter, Namespace, run

SSHD = """HostKey /etc/ssh/ssh_host_ed25519_key
PermitRootLogin yes
PasswordAuthentication {}
KbdInteractiveAuthentication no
UsePAM no
Subsystem sftp internal-sftp
"""
SUDOERS = 'Defaults env_reset, use_pty, secure_path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"\nroot ALL=(ALL) ALL\n'
# Of the real machine, a test host does not see these.
HIDDEN = ["lib/mainstay", "etc/default/mainstay", "etc/systemd/system/mainstay.service", "etc/systemd/system/mainstay-shutdown.service"]
HIDDEN += [f"etc/ssh/ssh_host_{kind}_key{end}" for kind in ("rsa", "ecdsa") for end in ("", ".pub")]
UID = 2000


@dataclass
class Distribution:
    groups: list[str]
    ssh_unit: str
    # The version of etcd-server in apt. None: there is no apt.
    etcd_package: str | None


DISTRIBUTIONS = {
    "debian": Distribution(["users"], "ssh.service", "3.4.23-4+b4"),
    "ubuntu-24.04": Distribution(["users", "admin"], "ssh.service", "3.4.30-1build1"),
    "ubuntu-22.04": Distribution(["users", "admin"], "ssh.service", "3.3.25+dfsg-7ubuntu0.22.04.1"),
    "rocky": Distribution(["users"], "sshd.service", None),
}


@dataclass
class Setup:
    user: str
    sudo: str | None
    authorized_keys: list[str]
    shell: str = "/bin/bash"
    password: str | None = None
    host_key: tuple[str, str] | None = None
    architecture: str | None = None
    nat: bool = False
    distribution: str = "debian"


def cloud_init(user_data: str, distribution: str) -> Setup:
    head, _, rest = user_data.partition("\n")
    if head != "#cloud-config":
        raise ValueError("it does not begin with #cloud-config")
    config = json.loads(rest)
    [user] = config["users"]
    unknown = set(config) - {"users", "ssh_keys", "ssh_pwauth", "ssh_deletekeys"}
    if unknown := unknown | set(user) - {"name", "shell", "sudo", "lock_passwd", "primary_group", "ssh_authorized_keys"}:
        raise ValueError(f"unknown keys {sorted(unknown)}")
    sudo = user.get("sudo")
    host_key = config["ssh_keys"]["ed25519_private"], config["ssh_keys"]["ed25519_public"]
    sudo = sudo[0] if isinstance(sudo, list) else sudo
    if user["name"] in DISTRIBUTIONS[distribution].groups and "primary_group" not in user:
        # useradd cannot create a group with the user's name, and creates no user. The machine boots all the same.
        return Setup("root", None, [], host_key=host_key, distribution=distribution)
    shell = user.get("shell", "/bin/sh")
    return Setup(user["name"], sudo, user["ssh_authorized_keys"], shell, host_key=host_key, distribution=distribution)


@dataclass
class Host:
    dir: Path
    namespaces: list[Namespace] = field(default_factory=list)
    filter: Filter = field(default_factory=Filter)

    @property
    def root(self) -> Path:
        return self.dir / "root"

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)
        (self.root / path).chmod(mode)

    def add_user(self, setup: Setup) -> None:
        user, uid = setup.user, 0 if setup.user == "root" else UID
        if not re.fullmatch(r"[a-z_][a-z0-9_-]*", user):
            raise ValueError(f"{user!r} cannot be a user's name")
        home = f"home/{user}" if uid else "root"
        tables = {}
        for table, line in ("passwd", f"{user}:x:{uid}:{uid}::/{home}:{setup.shell}"), ("group", f"{user}:x:{uid}:"):
            tables[table] = [line] + [old for old in Path("/etc", table).read_text().splitlines() if not old.startswith(f"{user}:")]
            self.write(f"etc/{table}", "\n".join(tables[table]) + "\n")
        hashed = run("openssl", "passwd", "-6", "-stdin", text=setup.password).strip() if setup.password else "*"
        names = [line.partition(":")[0] for line in tables["passwd"]]
        self.write("etc/shadow", "".join(f"{name}:{hashed if name == user else '*'}:20000:0:::::\n" for name in names), 0o600)
        self.write("etc/sudoers", SUDOERS + (f"{user} {setup.sudo}\n" if setup.sudo else ""), 0o440)
        (self.root / home).mkdir(0o700, parents=True, exist_ok=True)
        if setup.authorized_keys:
            self.write(f"{home}/.ssh/authorized_keys", "".join(f"{key}\n" for key in setup.authorized_keys), 0o600)
        for path in self.root / home, *(self.root / home).rglob("*"):
            os.chown(path, uid, uid)

    def add_sshd(self, setup: Setup) -> None:
        key = "etc/ssh/ssh_host_ed25519_key"
        self.write("etc/ssh/sshd_config", SSHD.format("yes" if setup.password else "no"))
        if setup.host_key:
            self.write(key, setup.host_key[0], 0o600)
            self.write(f"{key}.pub", setup.host_key[1])
        else:
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.root / key)

    def add_system(self, hostname: str, architecture: str | None) -> None:
        self.write("etc/hosts", f"127.0.0.1 localhost {os.uname().nodename}\n127.0.1.1 {hostname}\n")
        self.write("etc/hostname", f"{hostname}\n")
        self.write("etc/resolv.conf", "")
        self.write("etc/machine-id", f"{uuid4().hex}\n")
        for name in "systemctl", "journalctl":
            self.write(f"local/bin/{name}", (SCRIPTS / name).read_text(), 0o755)
        self.write("local/lib/mock/service.sh", (SCRIPTS / "service.sh").read_text())
        if architecture:
            self.write("local/bin/uname", f'#!/bin/sh\n/bin/uname "$@" | sed s/{os.uname().machine}/{architecture}/g\n', 0o755)
        if dirs := os.environ.get("MAINSTAY_ENGINE_DIRS"):
            # A checkout in /home or /root is hidden there, but its link .deps leads elsewhere.
            dirs = ":".join(os.path.realpath(each) if each.startswith(("/home/", "/root/")) else each for each in dirs.split(":"))
            self.write("local/lib/mock/environment", f"MAINSTAY_ENGINE_DIRS={dirs}\n")
        for path in HIDDEN:
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            os.mknod(self.root / path, stat.S_IFCHR)

    def add_distribution(self, distribution: Distribution) -> None:
        self.write("local/lib/mock/ssh_unit", distribution.ssh_unit)
        policy = f"printf 'etcd-server:\\n  Installed: (none)\\n  Candidate: {distribution.etcd_package}\\n'"
        self.write("local/bin/apt-cache", f"#!/bin/sh\n{policy if distribution.etcd_package else 'exit 127'}\n", 0o755)

    def fingerprint(self) -> str:
        return run("ssh-keygen", "-lf", self.root / "etc/ssh/ssh_host_ed25519_key.pub").split()[1]

    def set_filter(self, new: Filter) -> None:
        if self.namespaces and new != self.filter:
            self.namespaces[0].run("nft", "-f", "-", text=new.nft())
        self.filter = new

    def power_off(self) -> None:
        while self.namespaces:
            self.namespaces.pop().close()

    def destroy(self) -> None:
        """Only the logs stay."""
        self.power_off()
        shutil.rmtree(self.root, ignore_errors=True)


class Hosts:
    def __init__(self, dir: Path, program: Path | None) -> None:
        self.dir, self.program = dir, program
        self.addresses = (f"203.0.113.{n}" for n in range(10, 255))
        self.booted: dict[str, Host] = {}

    def boot(self, name: str, address: str, setup: Setup, filter: Filter) -> Host:
        name = re.sub(r"[^A-Za-z0-9-]", "-", name)[:63]
        host = self.booted[address] = Host(self.dir / (f"{name}-{address}" if (self.dir / name).exists() else name))
        host.add_user(setup)
        host.add_sshd(setup)
        host.add_system(name, setup.architecture)
        host.add_distribution(DISTRIBUTIONS[setup.distribution])
        host.namespaces.append(own := Namespace())
        host.set_filter(filter)
        if setup.nat:
            host.namespaces.append(router := Namespace())
            router.translate(address, own)
        else:
            own.plug(address)
        own.run(f"--pid=/proc/{own.pid}/ns/pid_for_children", "sh", SCRIPTS / "boot.sh", host.dir, name, self.program or "")
        return host
