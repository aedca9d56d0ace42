"""Hetzner Cloud's API."""

import re
import time

from hetzner_offers import ARM_PLAN, IMAGES, LOCATIONS, PLAN, PRICING, REGION, SERVER_TYPES, SOLD_OUT_PLAN
from network import Filter, Rule
from rest import Call, Rest, Route, are_ports, is_network, key_fingerprint
from web import Json
from world import CREATED, OTHER, OWN, PAGE, STARTING_SECONDS, Machine, Refusal, World

WORD = r"[A-Za-z0-9](?:[A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?"
KEY = rf"(?:[a-z0-9.-]+/)?{WORD}"
HOST_PART = r"[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
PAGED = "page per_page name"
LABELLED = f"{PAGED} sort label_selector"
RULE = {"direction!": {"in", "out"}, "protocol!": {"tcp", "udp", "icmp", "esp", "gre"}, "port": str, "description": (str, None)}
RULE |= {"source_ips": [str], "destination_ips": [str]}
TARGET = {"type!": {"server", "label_selector"}, "server": {"id!": int}, "label_selector": {"selector!": str}}
FIREWALL = {"name!": str, "labels": dict, "rules": [RULE], "apply_to": [TARGET]}
SERVER = {
    **{"name!": str, "server_type!": str, "image!": str, "location": str, "user_data": str, "labels": dict},
    **{"start_after_create": bool, "automount": bool, "ssh_keys": [str], "volumes": [int], "networks": [int], "placement_group": int},
    **{"firewalls": [{"firewall!": int}], "public_net": {"enable_ipv4": bool, "enable_ipv6": bool, "ipv4": None, "ipv6": None}},
}
SSH_KEY = {"name!": str, "public_key!": str, "labels": dict}
PLACEMENT_GROUP = {"name!": str, "type!": {"spread"}, "labels": dict}
GROUP_SIZE = 10


def named(items: list[Json], name: str) -> list[Json]:
    return [item for item in items if name in (item["name"], str(item["id"]))]


def rules_of(firewalls: list[Json], direction: str) -> list[Rule]:
    rules = [rule for firewall in firewalls for rule in firewall["rules"] if rule["direction"] == direction]
    return [Rule(rule["protocol"], rule["port"], rule["source_ips"] + rule["destination_ips"]) for rule in rules]


class Hetzner(Rest):
    prefix, limit = "/v1", 3600
    unauthorized = 401, "unauthorized", "unable to authenticate"
    read_only = 401, "token_readonly", "The token is only allowed to perform GET requests."
    limited = 429, "rate_limit_exceeded", "limit of 3600 requests per hour reached"
    bad_json = 400, "json_error", "invalid JSON"

    def __init__(self, world: World) -> None:
        self.firewalls: dict[str, dict[str, Json]] = {OWN: {}, OTHER: {}}
        self.volumes: dict[str, list[Json]] = {OWN: [], OTHER: []}
        self.actions: dict[tuple[str, str], tuple[float, Json]] = {}
        routes = [
            Route("GET /locations", lambda call: self.listed(call, list(LOCATIONS.values())), f"{PAGED} sort"),
            Route("GET /datacenters", self.datacenters, f"{PAGED} sort"),
            Route("GET /server_types", lambda call: self.listed(call, SERVER_TYPES), PAGED),
            Route("GET /server_types/{id}", lambda call: {"server_type": self.one(SERVER_TYPES, call)}),
            Route("GET /pricing", lambda _: {"pricing": PRICING}),
            Route("GET /images", self.images, f"{LABELLED} type status architecture include_deprecated"),
            Route("GET /images/{id}", lambda call: {"image": self.one(IMAGES, call)}),
            Route("GET /servers", self.servers, f"{LABELLED} status"),
            Route("GET /servers/{id}", lambda call: {"server": self.server(self.machine(call.account, call.id))}),
            Route("POST /servers", self.create, body=SERVER, status=201, name="create"),
            Route("DELETE /servers/{id}", self.destroy, name="destroy"),
            Route("GET /actions/{id}", lambda call: {"action": self.action(call.account, call.id)}),
            Route("GET /firewalls", lambda call: self.listed(call, self.shown_firewalls(call)), LABELLED),
            Route("GET /firewalls/{id}", lambda call: {"firewall": self.one(self.shown_firewalls(call), call)}),
            Route("POST /firewalls", self.create_firewall, body=FIREWALL, status=201, name="firewall"),
            Route("POST /firewalls/{id}/actions/set_rules", self.set_rules, body={"rules!": [RULE]}, status=201, name="firewall"),
            Route("GET /ssh_keys", lambda call: self.listed(call, list(world.ssh_keys[call.account].values())), LABELLED),
            Route("POST /ssh_keys", self.create_key, body=SSH_KEY, status=201),
            Route("DELETE /ssh_keys/{id}", lambda call: self.delete(world.ssh_keys, call), status=204),
            Route("GET /placement_groups", lambda call: self.listed(call, self.groups(call.account)), f"{LABELLED} type"),
            Route("POST /placement_groups", self.create_group, body=PLACEMENT_GROUP, status=201),
            Route("DELETE /placement_groups/{id}", self.delete_group, status=204),
            Route("GET /volumes", lambda call: self.listed(call, self.volumes[call.account]), f"{LABELLED} status"),
            Route("GET /primary_ips", self.primary_ips, f"{LABELLED} ip"),
            Route("GET /floating_ips", lambda call: self.listed(call, []), LABELLED),
        ]
        super().__init__(world, "hetzner", routes)

    def facts(self) -> Json:
        return {"region": REGION, "plan": PLAN, "sold_out_plan": SOLD_OUT_PLAN, "arm_plan": ARM_PLAN, "described": bool(self.description)}

    def error(self, refusal: Refusal) -> Json:
        return {"error": {"code": refusal.code, "message": refusal.message, "details": refusal.details}}

    def invalid(self, field: str, message: str, violation: bool = True) -> Refusal:
        details = {"fields": [{"name": field, "messages": [message]}]}
        return Refusal(422, "invalid_input", f"invalid input in field '{field}': {message}", violation, details)

    def selects(self, selector: str | None, labels: dict[str, str]) -> bool:
        def holds(term: str) -> bool:
            if found := re.fullmatch(rf"(!?)({KEY})", term):
                return (found[2] in labels) != bool(found[1])
            if found := re.fullmatch(rf"({KEY}) *(==|=|!=) *({WORD}|)", term):
                return (labels.get(found[1]) == found[3]) != (found[2] == "!=")
            if found := re.fullmatch(rf"({KEY}) +(in|notin) *\((.*)\)", term):
                return (labels.get(found[1]) in found[3].replace(" ", "").split(",")) == (found[2] == "in")
            raise self.invalid("label_selector", f"cannot parse {term}")

        return not selector or all([holds(term.strip()) for term in re.split(r",(?![^(]*\))", selector)])

    def labels(self, call: Call) -> dict[str, str]:
        labels: dict[str, str] = call.body.get("labels", {})
        for key, value in labels.items():
            if not (re.fullmatch(KEY, key) and isinstance(value, str) and re.fullmatch(f"{WORD}|", value)):
                raise self.invalid("labels", f"invalid label {key}")
        return labels

    def one(self, items: list[Json], call: Call) -> Json:
        return self.found(next((item for item in items if str(item["id"]) == call.id), None))

    def listed(self, call: Call, items: list[Json]) -> Json:
        items = [
            item for item in items if all(call.allows(name, item.get(name)) for name in ("name", "type", "status", "architecture", "ip"))
        ]
        items = [item for item in items if self.selects(call.get("label_selector"), item.get("labels", {}))]
        for order in reversed(call.request.query.get("sort", [])):
            items.sort(key=lambda item: (item.get(order.partition(":")[0], 0), item["id"]), reverse=order.endswith(":desc"))
        shown, page, last = call.page(items)
        pages = {"page": page, "previous_page": page - 1 or None, "next_page": page + 1 if page < last else None, "last_page": last}
        return {
            call.request.path.rpartition("/")[2]: shown,
            "meta": {"pagination": pages | {"per_page": PAGE, "total_entries": len(items)}},
        }

    def datacenters(self, _: Call) -> Json:
        raise Refusal(410, "deprecated_api_endpoint", "API functionality was removed")

    def images(self, call: Call) -> Json:
        return self.listed(call, [image for image in IMAGES if not image["deprecated"] or call.get("include_deprecated") == "true"])

    def start_action(self, account: str, command: str, kind: str, resource: str, seconds: float = 0) -> Json:
        id = next(self.ids)
        action = {"id": id, "command": command, "started": CREATED, "resources": [{"id": int(resource), "type": kind}], "error": None}
        self.actions[account, str(id)] = time.monotonic() + seconds, action
        return action | {"status": "running", "progress": 0, "finished": None}

    def action(self, account: str, id: str) -> Json:
        end, action = self.found(self.actions.get((account, id)))
        done = time.monotonic() >= end
        if done and action["command"] == self.world.faults.failing_action:
            error = {"code": "action_failed", "message": "Action failed"}
            return action | {"status": "error", "progress": 100, "finished": CREATED, "error": error}
        return action | {"status": "success" if done else "running", "progress": 100 * done, "finished": CREATED if done else None}

    def server(self, machine: Machine) -> Json:
        plan = named(SERVER_TYPES, machine.plan)[0]
        ipv4 = machine.address and {"id": int(machine.id), "ip": machine.address, "blocked": False, "dns_ptr": "static.example"}
        firewalls = [{"id": firewall["id"], "status": "applied"} for firewall in self.firewalls_of(machine)]
        return {
            **{"id": int(machine.id), "name": machine.name, "status": machine.state, "created": CREATED, "labels": machine.labels},
            **{"public_net": {"ipv4": ipv4, "ipv6": None, "floating_ips": [], "firewalls": firewalls}, "private_net": []},
            **{"server_type": plan, "location": LOCATIONS[machine.region], "image": named(IMAGES, machine.image)[0], "iso": None},
            **{"rescue_enabled": False, "locked": False, "backup_window": None, "protection": {"delete": False, "rebuild": False}},
            **{"outgoing_traffic": None, "ingoing_traffic": None, "included_traffic": None, "primary_disk_size": plan["disk"]},
            **{"volumes": [], "load_balancers": [], "placement_group": None},
        }

    def servers(self, call: Call) -> Json:
        return self.listed(call, [self.server(machine) for machine in self.world.present(call.account) if self.world.is_listed(machine)])

    def create(self, call: Call) -> Json:
        body, region, labels = call.body, call.body.get("location", REGION), self.labels(call)
        if not re.fullmatch(rf"{HOST_PART}(\.{HOST_PART})*", body["name"]):
            raise self.invalid("name", "must be a valid hostname")
        if len(body.get("user_data", "").encode()) > 32 << 10:
            raise self.invalid("user_data", "is too long")
        if body.get("start_after_create") is False or body.get("public_net", {}).get("enable_ipv4") is False:
            raise self.invalid("request", "the mock has only servers that start and have IPv4")
        plans = named(SERVER_TYPES, body["server_type"])
        images = [image for image in named(IMAGES, body["image"]) if plans and image["architecture"] == plans[0]["architecture"]]
        offers = [offer for plan in plans for offer in plan["locations"] if region in (offer["name"], str(offer["id"]))]
        firewalls = [str(each["firewall"]) for each in body.get("firewalls", [])]
        keys = [key for name in body.get("ssh_keys", []) for key in named(list(self.world.ssh_keys[call.account].values()), name)]
        groups = [group for group in self.groups(call.account) if group["id"] == body.get("placement_group")]
        known = {
            "ssh_keys": len(keys) == len(body.get("ssh_keys", [])),
            "placement_group": groups or "placement_group" not in body,
            "server_type": plans,
            "image": images,
            "location": offers,
            "firewalls": set(firewalls) <= set(self.firewalls[call.account]),
        }
        for field, is_known in (known | {name: not body.get(name) for name in ("volumes", "networks")}).items():
            if not is_known:
                raise self.invalid(field, "not found", violation=False)
        if any(machine.name == body["name"] for machine in self.world.present(call.account)):
            raise Refusal(409, "uniqueness_error", "server name is already used", details={"fields": [{"name": "name"}]})
        if self.world.faults.quota:
            raise Refusal(403, "resource_limit_exceeded", "server limit reached", details={"limits": [{"name": "server_limit"}]})
        if self.world.faults.sold_out or not offers[0]["available"]:
            raise Refusal(412, "resource_unavailable", "error during placement")
        if groups and len(groups[0]["servers"]) >= GROUP_SIZE:
            raise Refusal(422, "placement_group_member_limit_reached", f"placement group contains already {GROUP_SIZE} servers")
        id = str(next(self.ids))
        machine = Machine(id, call.account, body["name"], offers[0]["name"], plans[0]["name"], str(images[0]["id"]), labels, firewalls)
        machine.root_keys, machine.placement = [key["public_key"] for key in keys], groups[0]["name"] if groups else None
        self.world.create(machine, body.get("user_data", ""), self.filter_of(machine))
        first, then = (self.start_action(call.account, each, "server", id, STARTING_SECONDS) for each in ("create_server", "start_server"))
        password = None if keys else "mock-root-password"
        reply = {"server": self.server(machine), "action": first, "next_actions": [then], "root_password": password}
        self.fail_to_start(machine)
        return reply

    def fail_to_start(self, machine: Machine) -> None:
        """A server that could not be created disappears. One that could not be started stays, and is paid for."""
        if self.world.faults.failing_action == "create_server":
            self.world.destroy(machine)
        elif self.world.faults.failing_action == "start_server":
            machine.is_off = True
            if host := self.world.hosts.booted.get(machine.reserved_address):
                host.power_off()

    def add(self, items: dict[str, Json], call: Call, is_full: bool, fields: Json) -> Json:
        if any(each["name"] == call.body["name"] for each in items.values()):
            raise Refusal(409, "uniqueness_error", "name is already used", details={"fields": [{"name": "name"}]})
        if is_full:
            raise Refusal(403, "resource_limit_exceeded", "project limit reached", details={"limits": [{"name": "project_limit"}]})
        id = next(self.ids)
        return items.setdefault(str(id), {"id": id, "name": call.body["name"], "labels": self.labels(call), "created": CREATED} | fields)

    def delete(self, items: dict[str, dict[str, Json]], call: Call) -> None:
        self.found(items[call.account].pop(call.id, None))

    def create_key(self, call: Call) -> Json:
        keys, line = self.world.ssh_keys[call.account], call.body["public_key"]
        if not (fingerprint := key_fingerprint(line)):
            raise self.invalid("public_key", "is not a public key")
        if any(key["fingerprint"] == fingerprint for key in keys.values()):
            raise Refusal(409, "uniqueness_error", "SSH key is already used", details={"fields": [{"name": "public_key"}]})
        return {"ssh_key": self.add(keys, call, self.world.faults.key_quota, {"public_key": line, "fingerprint": fingerprint})}

    def groups(self, account: str) -> list[Json]:
        def servers(group: Json) -> list[int]:
            return [int(machine.id) for machine in self.world.present(account) if machine.placement == group["name"]]

        return [group | {"servers": servers(group)} for group in self.world.placement_groups[account].values()]

    def create_group(self, call: Call) -> Json:
        groups = self.world.placement_groups[call.account]
        return {"placement_group": self.add(groups, call, self.world.faults.group_quota, {"type": "spread", "servers": []})}

    def delete_group(self, call: Call) -> None:
        if self.one(self.groups(call.account), call)["servers"]:
            raise Refusal(422, "resource_in_use", "A placement group with servers must never be deleted.", violation=True)
        self.delete(self.world.placement_groups, call)

    def destroy(self, call: Call) -> Json:
        self.world.destroy(self.machine(call.account, call.id))
        return {"action": self.start_action(call.account, "delete_server", "server", call.id)}

    def firewalls_of(self, machine: Machine) -> list[Json]:
        def applies(firewall: Json) -> bool:
            selectors = [each["label_selector"]["selector"] for each in firewall["applied_to"]]
            return str(firewall["id"]) in machine.firewalls or any(self.selects(selector, machine.labels) for selector in selectors)

        return list(filter(applies, self.firewalls[machine.account].values()))

    def shown_firewalls(self, call: Call) -> list[Json]:
        def servers(id: str) -> list[Json]:
            return [{"type": "server", "server": {"id": int(each.id)}} for each in self.world.present(call.account) if id in each.firewalls]

        return [each | {"applied_to": each["applied_to"] + servers(id)} for id, each in self.firewalls[call.account].items()]

    def rules(self, call: Call) -> list[Json]:
        rules = [{"description": None, "port": None, "source_ips": [], "destination_ips": []} | each for each in call.body.get("rules", [])]
        for rule in rules:
            networks, others = (rule[name] for name in ("source_ips", "destination_ips")[:: 1 if rule["direction"] == "in" else -1])
            if others or not 1 <= len(networks) <= 100 or not all("/" in each and is_network(each) for each in networks):
                raise self.invalid("rules", "a rule needs 1 to 100 CIDR blocks without host bits, on the side of its direction")
            if not (are_ports(rule["port"] or "") if rule["protocol"] in ("tcp", "udp") else rule["port"] is None):
                raise self.invalid("rules", "invalid port")
        if len(rules) > 50:
            raise self.invalid("rules", "more than 50 rules")
        return rules

    def create_firewall(self, call: Call) -> Json:
        if any(each["name"] == call.body["name"] for each in self.firewalls[call.account].values()):
            raise Refusal(409, "uniqueness_error", "name is already used", details={"fields": [{"name": "name"}]})
        id, targets = next(self.ids), call.body.get("apply_to", [])
        firewall = {"id": id, "name": call.body["name"], "labels": self.labels(call), "created": CREATED, "rules": self.rules(call)}
        for machine in [self.machine(call.account, each["server"]["id"]) for each in targets if "server" in each]:
            self.world.touch(machine)
            machine.firewalls.append(str(id))
        self.firewalls[call.account][str(id)] = firewall | {"applied_to": [each for each in targets if "label_selector" in each]}
        action = self.start_action(call.account, "set_firewall_rules", "firewall", str(id))
        return {"firewall": self.shown_firewalls(call)[-1], "actions": [action]}

    def set_rules(self, call: Call) -> Json:
        self.found(self.firewalls[call.account].get(call.id))["rules"] = self.rules(call)
        return {"actions": [self.start_action(call.account, "set_firewall_rules", "firewall", call.id)]}

    def primary_ips(self, call: Call) -> Json:
        fixed = {"type": "ipv4", "labels": {}, "created": CREATED, "blocked": False, "dns_ptr": [], "protection": {"delete": False}}
        addresses = [
            {"id": int(each.id), "name": f"primary_ip-{each.id}", "ip": each.address, "location": LOCATIONS[each.region], **fixed}
            | {"auto_delete": True, "assignee_type": "server", "assignee_id": int(each.id)}
            for each in self.world.present(call.account)
            if each.address
        ]
        return self.listed(call, addresses)

    def add_bystander(self, account: str, name: str, labels: dict[str, str]) -> Machine:
        return self.world.add_bystander(Machine(str(next(self.ids)), account, name, REGION, PLAN, "debian-12", labels))

    def add_volume(self, labels: dict[str, str]) -> str:
        id = next(self.ids)
        volume = {"id": id, "name": f"volume-{id}", "labels": labels, "created": CREATED, "server": None, "location": LOCATIONS[REGION]}
        disk = {"size": 10, "linux_device": f"/dev/disk/by-id/scsi-0HC_Volume_{id}", "status": "available", "format": None}
        self.volumes[OWN].append(volume | disk | {"protection": {"delete": False}})
        return str(id)

    def filter_of(self, machine: Machine) -> Filter:
        firewalls = self.firewalls_of(machine)
        return Filter(rules_of(firewalls, "in"), rules_of(firewalls, "out") or None) if firewalls else Filter()

    def inbound_rules(self) -> list[Rule]:
        return rules_of(list(self.firewalls[OWN].values()), "in")
