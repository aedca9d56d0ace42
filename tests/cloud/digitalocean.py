"""DigitalOcean's API. The tag `key:value` stands for a label."""

import re
from uuid import uuid4

from digitalocean_offers import APPLICATIONS, DISTRIBUTIONS, PLAN, REGION, REGIONS, SIZES, SOLD_OUT_PLAN
from network import Filter, Rule
from rest import Call, Rest, Route, are_ports, is_network, key_fingerprint
from web import Json, Reply, Request
from world import CREATED, OTHER, OWN, Machine, Refusal, World, take

UNTAGGED_SECONDS = 0.4
STATUS = {"starting": "new", "running": "active", "off": "off"}
PAGED = "page per_page"
TAGS = ([str], None)
PEERS = {"addresses": [str], "droplet_ids": [int], "tags": TAGS, "load_balancer_uids": [str], "kubernetes_ids": [str]}
RULE = {"protocol!": {"tcp", "udp", "icmp"}, "ports!": str}
SIDES = {"inbound_rules": "sources", "outbound_rules": "destinations"}
FIREWALL = {"name!": str, "droplet_ids": ([int], None), "tags": TAGS} | {
    name: ([{**RULE, f"{side}!": PEERS}], None) for name, side in SIDES.items()
}
DROPLET = {
    **{"name!": str, "size!": str, "image!": (str, int), "region": str, "user_data": str, "tags": TAGS, "vpc_uuid": str},
    **{"ssh_keys": [(str, int)], "volumes": [str]},
    **dict.fromkeys(["backups", "ipv6", "monitoring", "with_droplet_agent", "public_networking"], bool),
}


def tags_of(labels: dict[str, str]) -> list[str]:
    return [f"{key}:{value}" if value else key for key, value in labels.items()]


def image_named(name: object) -> Json | None:
    return next((image for image in DISTRIBUTIONS + APPLICATIONS if str(name) in (image["slug"], str(image["id"]))), None)


class DigitalOcean(Rest):
    limit = 5000
    unauthorized = 401, "unauthorized", "Unable to authenticate you."
    read_only = 403, "forbidden", "You are not authorized to perform this operation."
    limited = 429, "too_many_requests", "API rate limit exceeded."
    bad_json = 400, "bad_request", "error parsing request body"

    def __init__(self, world: World) -> None:
        self.firewalls: dict[str, dict[str, Json]] = {OWN: {}, OTHER: {}}
        self.volumes: dict[str, list[Json]] = {OWN: [], OTHER: []}
        self.tags: dict[str, set[str]] = {OWN: set(), OTHER: set()}
        routes = [
            Route("GET /v2/account", self.account),
            Route("GET /v2/account/keys", self.list_keys, PAGED),
            Route("POST /v2/account/keys", self.create_key, body={"name!": str, "public_key!": str}, status=201),
            Route("GET /v2/account/keys/{ssh_key_identifier}", self.read_key),
            Route("DELETE /v2/account/keys/{ssh_key_identifier}", self.delete_key, status=204),
            Route("GET /v2/regions", lambda call: self.listed(call, list(REGIONS.values())), PAGED),
            Route("GET /v2/sizes", lambda call: self.listed(call, list(SIZES.values())), PAGED),
            Route("GET /v2/images", self.images, f"{PAGED} type private tag_name"),
            Route("GET /v2/images/{image_id}", lambda call: {"image": self.found(image_named(call.id))}),
            Route("GET /v2/droplets", self.droplets, f"{PAGED} tag_name name type"),
            Route("GET /v2/droplets/{droplet_id}", lambda call: {"droplet": self.droplet(self.machine(call.account, call.id))}),
            Route("POST /v2/droplets", self.create, body=DROPLET, status=202, name="create"),
            Route("DELETE /v2/droplets/{droplet_id}", self.destroy, status=204, name="destroy"),
            Route("DELETE /v2/droplets", self.destroy_by_tag, "tag_name", status=204),
            Route(
                "GET /v2/tags", lambda call: self.listed(call, [self.tag(call, each) for each in sorted(self.tags[call.account])]), PAGED
            ),
            Route("GET /v2/tags/{tag_id}", lambda call: {"tag": self.tag(call, call.id)}),
            Route("POST /v2/tags", self.create_tag, body={"name!": str}, status=201),
            Route("GET /v2/firewalls", lambda call: self.listed(call, list(self.firewalls[call.account].values())), PAGED),
            Route("GET /v2/firewalls/{firewall_id}", lambda call: {"firewall": self.found(self.firewalls[call.account].get(call.id))}),
            Route("POST /v2/firewalls", self.put_firewall, body=FIREWALL, status=202, name="firewall"),
            Route("PUT /v2/firewalls/{firewall_id}", self.put_firewall, body=FIREWALL, name="firewall"),
            Route("GET /v2/volumes", self.list_volumes, f"{PAGED} name region"),
            Route("GET /v2/reserved_ips", lambda call: self.listed(call, []), PAGED),
        ]
        super().__init__(world, "digitalocean", routes)

    def facts(self) -> Json:
        return {"region": REGION, "plan": PLAN, "sold_out_plan": SOLD_OUT_PLAN, "described": bool(self.description)}

    def answer(self, request: Request) -> Reply | None:
        if (reply := super().answer(request)) and reply.status == 429:
            reply.headers["Retry-After"] = "1"
        return reply

    def error(self, refusal: Refusal) -> Json:
        return {"id": refusal.code, "message": refusal.message, "request_id": str(uuid4())}

    def invalid(self, field: str, message: str, violation: bool = True) -> Refusal:
        return Refusal(422, "unprocessable_entity", message, violation)

    def listed(self, call: Call, items: list[Json], key: str = "") -> Json:
        shown, page, last = call.page(items)
        pages = ({"first": 1, "prev": page - 1} if page > 1 else {}) | ({"next": page + 1, "last": last} if page < last else {})
        links = {"pages": {name: call.link(number) for name, number in pages.items()}} if pages else {}
        return {key or call.request.path.rpartition("/")[2]: shown, "links": links, "meta": {"total": len(items)}}

    def account(self, call: Call) -> Json:
        account = {"uuid": call.account, "email": "owner@example.com", "email_verified": True, "status": "active", "status_message": ""}
        return {"account": account | {"droplet_limit": 25, "floating_ip_limit": 3}}

    def keys(self, call: Call) -> dict[str, Json]:
        if self.world.faults.no_key_scopes:
            raise Refusal(*self.read_only)
        return self.world.ssh_keys[call.account]

    def list_keys(self, call: Call) -> Json:
        return self.listed(call, list(self.keys(call).values()), "ssh_keys")

    def create_key(self, call: Call) -> Json:
        keys, fingerprint, id = self.keys(call), key_fingerprint(call.body["public_key"]), next(self.ids)
        if not fingerprint:
            raise self.invalid("public_key", "Key invalid type, we support 'ssh-rsa' and 'ssh-ed25519'")
        if any(key["fingerprint"] == fingerprint for key in keys.values()):
            raise self.invalid("public_key", "SSH Key is already in use on your account", violation=False)
        if self.world.faults.key_quota:
            raise self.invalid("", "You have reached the limit of SSH keys", violation=False)
        return {"ssh_key": keys.setdefault(str(id), call.body | {"id": id, "fingerprint": fingerprint})}

    def read_key(self, call: Call) -> Json:
        return {"ssh_key": self.found(None if take(self.world.faults.unknown_key, "read") else self.keys(call).get(call.id))}

    def delete_key(self, call: Call) -> None:
        self.found(self.keys(call).pop(call.id, None))

    def images(self, call: Call) -> Json:
        images = {"distribution": DISTRIBUTIONS, "application": APPLICATIONS}.get(call.get("type") or "", DISTRIBUTIONS + APPLICATIONS)
        return self.listed(call, [] if call.get("private") == "true" or call.get("tag_name") else images)

    def droplet(self, machine: Machine) -> Json:
        size, private = SIZES[machine.plan], f"10.114.0.{machine.reserved_address.rpartition('.')[2]}"
        addresses = {"private": (private, "10.114.0.1"), "public": (machine.address, "203.0.113.1")} if machine.address else {}
        v4 = [{"type": kind, "ip_address": own, "netmask": "255.255.255.0", "gateway": via} for kind, (own, via) in addresses.items()]
        return {
            **{"id": int(machine.id), "name": machine.name, "status": STATUS[machine.state], "created_at": CREATED, "locked": False},
            **{"memory": size["memory"], "vcpus": size["vcpus"], "disk": size["disk"], "size": size, "size_slug": machine.plan},
            **{"region": REGIONS[machine.region], "image": image_named(machine.image), "networks": {"v4": v4, "v6": []}},
            **{"features": [], "backup_ids": [], "next_backup_window": None, "snapshot_ids": [], "volume_ids": [], "kernel": None},
            "tags": tags_of(machine.labels) if machine.age >= UNTAGGED_SECONDS else [],
        }

    def droplets(self, call: Call) -> Json:
        tag, name = call.get("tag_name"), call.get("name")
        if tag and (name or call.get("type")):
            raise self.invalid("tag_name", "tag_name can not be combined with name or type")
        droplets = [self.droplet(each) for each in self.world.present(call.account) if self.world.is_listed(each)]
        droplets = [each for each in droplets if (not tag or tag in each["tags"]) and (not name or name.lower() == each["name"].lower())]
        return self.listed(call, droplets if call.allows("type", "droplets") else [])

    def create(self, call: Call) -> Json:
        body, region, tags = call.body, call.body.get("region", REGION), call.body.get("tags") or []
        if not re.fullmatch(r"[a-zA-Z0-9.-]{0,254}[a-zA-Z0-9]", body["name"]):
            raise self.invalid("name", "Only valid hostname characters are allowed. (a-z, A-Z, 0-9, . and -)")
        if len(body.get("user_data", "").encode()) > 64 << 10:
            raise self.invalid("user_data", "User data may not exceed 64 KiB.")
        if body.get("public_networking") is False:
            raise self.invalid("public_networking", "The mock has only droplets with a public address.")
        keys = [self.keys(call).get(str(id), {}).get("public_key", "") for id in body.get("ssh_keys", [])]
        if self.world.faults.unknown_key.get("read", 0) > 0 or take(self.world.faults.unknown_key, "create"):
            raise self.invalid("ssh_keys", f"{body.get('ssh_keys')} are invalid key identifiers for Droplet creation.", violation=False)
        known = {"region": region in REGIONS, "size": body["size"] in SIZES, "image": image_named(body["image"]), "ssh_keys": all(keys)}
        for field, is_known in (known | {name: not body.get(name) for name in ("volumes", "vpc_uuid")}).items():
            if not is_known:
                raise self.invalid(field, f"You specified an invalid {field} for Droplet creation.", violation=False)
        if self.world.faults.quota:
            raise self.invalid("", "creating this/these droplet(s) will exceed your droplet limit", violation=False)
        if self.world.faults.sold_out or body["size"] not in REGIONS[region]["sizes"]:
            raise self.invalid("size", "Size is not available in this region.", violation=False)
        self.add_tags(call.account, tags)
        labels = {tag.partition(":")[0]: tag.partition(":")[2] for tag in tags}
        machine = Machine(str(next(self.ids)), call.account, body["name"], region, body["size"], str(body["image"]), labels, root_keys=keys)
        self.world.create(machine, body.get("user_data", ""), self.filter_of(machine))
        action = next(self.ids)
        link = {"id": action, "rel": "create", "href": f"http://{call.request.headers['Host']}/v2/actions/{action}"}
        return {"droplet": self.droplet(machine), "links": {"actions": [link]}}

    def destroy(self, call: Call) -> None:
        machine = self.machine(call.account, call.id)
        self.world.faults.pending_events -= 1
        if machine.state == "starting" or self.world.faults.pending_events >= 0:
            raise self.invalid("", "Droplet already has a pending event.", violation=False)
        self.world.destroy(machine)

    def destroy_by_tag(self, _: Call) -> None:
        raise Refusal(403, "forbidden", "Droplets must never be deleted by tag.", violation=True)

    def add_tags(self, account: str, tags: list[str]) -> None:
        if not all(re.fullmatch(r"[a-zA-Z0-9_:-]{1,255}", tag) for tag in tags):
            raise self.invalid("tags", "Tags may contain letters, numbers, colons, dashes, and underscores.")
        self.tags[account].update(tags)

    def tag(self, call: Call, name: str) -> Json:
        count = sum(name in tags_of(machine.labels) for machine in self.world.present(call.account))
        return {"name": self.found(name if name in self.tags[call.account] else None), "resources": {"count": count}}

    def create_tag(self, call: Call) -> Json:
        self.add_tags(call.account, [call.body["name"]])
        return {"tag": self.tag(call, call.body["name"])}

    def put_firewall(self, call: Call) -> Json:
        firewalls = self.firewalls[call.account]
        id = self.found(firewalls.get(call.id))["id"] if call.id else str(uuid4())
        firewall = {name: call.body.get(name) or [] for name in ("name", "droplet_ids", "tags", *SIDES)}
        rules = [(rule, rule[side]) for name, side in SIDES.items() for rule in firewall[name]]
        if not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9.-]+", call.body["name"]):
            raise self.invalid("name", "invalid name")
        if not rules:
            raise self.invalid("rules", "must have at least one rule")
        for rule, peers in rules:
            if not (rule["ports"] == "0" or are_ports(rule["ports"])) or not all(map(is_network, peers.get("addresses", []))):
                raise self.invalid("rules", f"invalid ports or addresses in {rule}")
        if missing := {*firewall["tags"], *(tag for _, peers in rules for tag in peers.get("tags") or [])} - self.tags[call.account]:
            raise self.invalid("tags", f"tag {min(missing)} does not exist")
        if any(each["name"] == firewall["name"] and each["id"] != id for each in firewalls.values()):
            raise Refusal(409, "conflict", "duplicate name")
        for machine in [self.machine(call.account, each) for each in firewall["droplet_ids"]]:
            self.world.touch(machine)
        firewalls[id] = firewall | {"id": id, "status": "succeeded", "created_at": CREATED, "pending_changes": []}
        return {"firewall": firewalls[id]}

    def list_volumes(self, call: Call) -> Json:
        volumes = self.volumes[call.account] if call.allows("region", REGION) else []
        return self.listed(call, [volume for volume in volumes if call.allows("name", volume["name"])])

    def add_bystander(self, account: str, name: str, labels: dict[str, str]) -> Machine:
        self.add_tags(account, tags_of(labels))
        return self.world.add_bystander(Machine(str(next(self.ids)), account, name, REGION, PLAN, "debian-12-x64", labels))

    def add_volume(self, labels: dict[str, str]) -> str:
        id = str(uuid4())
        volume = {"id": id, "name": f"volume-{id[:8]}", "description": "", "size_gigabytes": 10, "created_at": CREATED}
        self.volumes[OWN].append(volume | {"region": REGIONS[REGION], "droplet_ids": [], "tags": tags_of(labels)})
        return id

    @staticmethod
    def is_among(machine: Machine, peers: Json) -> bool:
        return int(machine.id) in peers.get("droplet_ids", []) or bool(set(peers.get("tags") or []) & set(tags_of(machine.labels)))

    def rules_of(self, account: str, firewalls: list[Json], name: str) -> list[Rule]:
        def rule(each: Json, peers: Json) -> Rule:
            members = [f"{machine.reserved_address}/32" for machine in self.world.present(account) if self.is_among(machine, peers)]
            ports = None if each["ports"] == "0" or each["protocol"] == "icmp" else each["ports"]
            return Rule(each["protocol"], ports, peers.get("addresses", []) + members)

        return [rule(each, each[SIDES[name]]) for firewall in firewalls for each in firewall[name]]

    def filter_of(self, machine: Machine) -> Filter:
        firewalls = [each for each in self.firewalls[machine.account].values() if self.is_among(machine, each)]
        return Filter(*(self.rules_of(machine.account, firewalls, name) for name in SIDES)) if firewalls else Filter()

    def inbound_rules(self) -> list[Rule]:
        return self.rules_of(OWN, list(self.firewalls[OWN].values()), "inbound_rules")
