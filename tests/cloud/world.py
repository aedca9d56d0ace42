"""What all providers share: accounts, machines, faults, and the record of what happened."""

import random
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass, field
from threading import Lock

from hosts import Hosts, cloud_init
from network import Filter, Rule
from web import Json, Reply, Request

TOKEN, READ_ONLY_TOKEN, OTHER_ACCOUNT_TOKEN = (f"mock{name}".ljust(64, "0") for name in ("writes", "reads", "other"))
OWN, OTHER = "111111111111", "222222222222"
ACCOUNTS = {TOKEN: OWN, READ_ONLY_TOKEN: OWN, OTHER_ACCOUNT_TOKEN: OTHER}
INSTALLATION_LABEL, MACHINE_LABEL = "mainstay-installation", "mainstay-machine"
PAGE = 2
STARTING_SECONDS = 0.5
CREATED = "2026-01-01T00:00:00Z"


class Refusal(Exception):
    """An error reply. It is a violation if no correct client could have caused it."""

    def __init__(self, status: int, code: str, message: str, violation: bool = False, details: Json | None = None) -> None:
        self.status, self.code, self.message, self.violation, self.details = status, code, message, violation, details


@dataclass
class Faults:
    drop_reply: dict[str, int] = field(default_factory=dict)
    drop_request: dict[str, int] = field(default_factory=dict)
    rate_limit: int = 0
    list_late: float = 0
    quota: bool = False
    sold_out: bool = False
    never_boots: bool = False
    wrong_host_key: bool = False
    # In place of the one that the provider's image has.
    distribution: str | None = None
    key_quota: bool = False
    # Hetzner: no more placement groups; the command of an action that fails after the order was accepted.
    group_quota: bool = False
    failing_action: str | None = None
    # DigitalOcean: the token has no scope ssh_key; so many deletions meet a pending event.
    no_key_scopes: bool = False
    pending_events: int = 0
    # DigitalOcean: so many calls of each name (`read`, `create`) do not know a new SSH key yet.
    unknown_key: dict[str, int] = field(default_factory=dict)
    # EC2: so many calls of each name do not know the security group yet; the quota of inbound rules for each IP version.
    unknown_group: dict[str, int] = field(default_factory=dict)
    rule_quota: int = 60

    def is_limited(self) -> bool:
        self.rate_limit -= 1
        return self.rate_limit >= 0


def take(counts: dict[str, int], call: str) -> bool:
    counts[call] = counts.get(call, 0) - 1
    return counts[call] >= 0


@dataclass
class Machine:
    id: str
    account: str
    name: str
    region: str
    plan: str
    image: str
    labels: dict[str, str]
    firewalls: list[str] = field(default_factory=list)
    is_bystander: bool = False
    # The keys of root. Without one, Hetzner and DigitalOcean mail a password that has expired, and packages fail in chfn.
    root_keys: list[str] = field(default_factory=list)
    # Its spread group or zone. Machines without one may all be on one physical server.
    placement: str | None = None
    # EC2 only.
    is_encrypted: bool = False
    cpu_credits: str | None = None
    reserved_address: str = ""
    born: float = 0
    late: float = 0
    is_off: bool = False
    gone: bool = False

    @property
    def age(self) -> float:
        return time.monotonic() - self.born

    @property
    def state(self) -> str:
        return "gone" if self.gone else "off" if self.is_off else "starting" if self.age < STARTING_SECONDS else "running"

    @property
    def address(self) -> str | None:
        return None if self.state == "starting" else self.reserved_address


class World:
    def __init__(self, hosts: Hosts, boots: bool) -> None:
        self.hosts, self.boots = hosts, boots
        self.lock = Lock()
        self.faults = Faults()
        self.machines: dict[str, Machine] = {}
        self.touched: list[str] = []
        self.violations: list[str] = []
        self.requests: list[str] = []
        self.validated = 0
        # By account and ID.
        self.ssh_keys: dict[str, dict[str, Json]] = {OWN: {}, OTHER: {}}
        self.placement_groups: dict[str, dict[str, Json]] = {OWN: {}, OTHER: {}}

    def present(self, account: str) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.account == account and not machine.gone]

    def is_listed(self, machine: Machine) -> bool:
        return machine.age >= min(machine.late, self.faults.list_late)

    def add_bystander(self, machine: Machine) -> Machine:
        machine.is_bystander, machine.reserved_address = True, f"198.51.100.{len(self.machines) + 1}"
        return self.machines.setdefault(machine.id, machine)

    def create(self, machine: Machine, user_data: str, filter: Filter, distribution: str = "debian") -> None:
        self.machines[machine.id] = machine
        machine.reserved_address, machine.late = next(self.hosts.addresses), self.faults.list_late
        if self.boots and not self.faults.never_boots:
            try:
                setup = cloud_init(user_data, self.faults.distribution or distribution)
                setup.host_key = None if self.faults.wrong_host_key else setup.host_key
                self.hosts.boot(machine.name or machine.id, machine.reserved_address, setup, filter)
            except (ValueError, KeyError, TypeError, RuntimeError) as error:
                self.violations.append(f"{machine.name} did not boot with its user data: {error!r}")
        machine.born = time.monotonic()

    def touch(self, machine: Machine) -> None:
        if machine.is_bystander and machine.id not in self.touched:
            self.touched.append(machine.id)

    def destroy(self, machine: Machine) -> None:
        self.touch(machine)
        machine.gone = True
        if host := self.hosts.booted.pop(machine.reserved_address, None):
            host.destroy()

    def apply_filters(self, filter_of: Callable[[Machine], Filter]) -> None:
        for machine in self.machines.values():
            if host := self.hosts.booted.get(machine.reserved_address):
                host.set_filter(filter_of(machine))

    def close(self) -> None:
        # It stays locked, so that no request boots another host.
        self.lock.acquire()
        for host in self.hosts.booted.values():
            host.destroy()


def labels_of(installation: str) -> dict[str, str]:
    return {INSTALLATION_LABEL: installation, MACHINE_LABEL: "mc_" + "".join(random.choices("0123456789abcdefgh", k=26))}


class Api(ABC):
    prefix = ""
    world: World

    @abstractmethod
    def facts(self) -> Json:
        """Its part of the line that the mock prints."""

    @abstractmethod
    def answer(self, request: Request) -> Reply | None: ...

    @abstractmethod
    def add_bystander(self, account: str, name: str, labels: dict[str, str]) -> Machine: ...

    @abstractmethod
    def add_volume(self, labels: dict[str, str]) -> str: ...

    @abstractmethod
    def filter_of(self, machine: Machine) -> Filter: ...

    @abstractmethod
    def inbound_rules(self) -> list[Rule]:
        """Of all firewalls that were made in the first account."""

    def unlabel(self, machine: Machine) -> None:
        machine.labels = {}
