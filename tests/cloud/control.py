"""The calls below /mock, with which tests look at the cloud and disturb it. All other requests go to the provider's API."""

import json
import traceback

from hosts import Setup
from network import Filter
from web import Json, Reply, Request, json_reply
from world import INSTALLATION_LABEL, OTHER, OWN, Api, Faults, World, labels_of


class Control:
    def __init__(self, world: World, api: Api) -> None:
        self.world, self.api = world, api
        for account in OWN, OTHER:
            api.add_bystander(account, "bystander", {})
            api.add_bystander(account, "neighbour", labels_of("anotherinstallation"))

    def answer(self, request: Request) -> Reply | None:
        with self.world.lock:
            try:
                reply = self.control(request) if request.path.startswith("/mock/") else self.api.answer(request)
                if request.method != "GET":
                    self.world.apply_filters(self.api.filter_of)
                return reply
            except Exception:
                self.world.violations.append(f"the mock failed at {request.method} {request.path}: {traceback.format_exc()}")
                return json_reply(500, {"error": self.world.violations[-1]})

    def control(self, request: Request) -> Reply:
        name = request.path.removeprefix("/mock/")
        if (request.method, name) == ("GET", "state"):
            return json_reply(200, self.state())
        if request.method == "POST" and name in ("faults", "unlabel", "plant", "host", "authorized_keys", "power"):
            return json_reply(200, getattr(self, name)(**json.loads(request.body or "{}")) or {})
        return json_reply(404, {"error": "no such call"})

    def state(self) -> Json:
        world = self.world
        shown: tuple[str, ...] = ("id", "name", "address", "labels", "state", "gone", "is_bystander")
        shown += ("root_keys", "placement", "is_encrypted", "cpu_credits")
        rules = [{"ports": rule.ports or rule.protocol, "sources": rule.networks} for rule in self.api.inbound_rules()]
        return {
            "machines": [{name: getattr(machine, name) for name in shown} for machine in world.machines.values()],
            "created": sum(not machine.is_bystander for machine in world.machines.values()),
            "touched_bystanders": world.touched,
            "violations": world.violations,
            "validated": world.validated,
            "firewall": [rule for at, rule in enumerate(rules) if rule not in rules[:at]],
            "ssh_keys": [key["name"] for key in world.ssh_keys[OWN].values()],
            "placement_groups": [group["name"] for group in world.placement_groups[OWN].values()],
            "requests": world.requests,
        }

    def faults(self, **faults: object) -> None:
        self.world.faults = Faults(**faults)  # type: ignore[arg-type]

    def unlabel(self, id: str | int) -> None:
        self.api.unlabel(self.world.machines[str(id)])

    def plant(self, installation: str) -> Json:
        machine = self.api.add_bystander(OWN, f"planted-{len(self.world.machines)}", labels_of(installation))
        return {"id": machine.id, "volume": self.api.add_volume({INSTALLATION_LABEL: installation})}

    def host(
        self,
        user: str = "root",
        sudo: bool = False,
        authorized_key: str | None = None,
        password: str | None = None,
        nat: bool = False,
        architecture: str | None = None,
        distribution: str = "debian",
    ) -> Json:
        keys = [authorized_key] if authorized_key else []
        setup = Setup(user, "ALL=(ALL) NOPASSWD:ALL" if sudo else None, keys, password=password, architecture=architecture, nat=nat)
        setup.distribution = distribution
        address = next(self.world.hosts.addresses)
        host = self.world.hosts.boot(f"host-{address.rpartition('.')[2]}", address, setup, Filter())
        return {"address": address, "fingerprint": host.fingerprint(), "pid": host.namespaces[0].pid}

    def authorized_keys(self, address: str) -> Json:
        homes = self.world.hosts.booted[address].root / "home"
        return {"lines": [line for file in homes.glob("*/.ssh/authorized_keys") for line in file.read_text().splitlines()]}

    def power(self, address: str, on: bool) -> None:
        if on:
            raise ValueError("a test host cannot be switched on again")
        self.world.hosts.booted[address].power_off()
        for machine in self.world.machines.values():
            machine.is_off |= machine.reserved_address == address
