"""EC2's API: a front that passes requests on to moto, and adds what moto lacks."""

import base64
from collections.abc import Callable
from urllib.parse import parse_qsl
from uuid import uuid4
from xml.etree.ElementTree import Element, SubElement, tostring
from xml.sax.saxutils import escape

from ec2_checks import ACCESS_KEY, check, signer
from ec2_moto import IMAGES, Moto
from network import Filter, Rule
from web import Json, Reply, Request, json_reply
from world import ACCOUNTS, OWN, PAGE, READ_ONLY_TOKEN, Api, Machine, Refusal, World, take

REGION, PLAN, SOLD_OUT_PLAN, ARM_PLAN, IMAGE = "eu-central-1", "t3.medium", "m7i.4xlarge", "t4g.medium", next(iter(IMAGES))
REGIONS = [REGION, "eu-west-1", "us-east-1"]
PLANS = ["t3.small", PLAN, "m7i.large", SOLD_OUT_PLAN, ARM_PLAN]
CALLS = {"RunInstances": "create", "TerminateInstances": "destroy", "CreateSecurityGroup": "firewall"}
CALLS |= {f"{verb}SecurityGroup{side}": "firewall" for verb in ("Authorize", "Revoke") for side in ("Ingress", "Egress")}
NEEDS_GROUP = {"RunInstances", "AuthorizeSecurityGroupIngress"}
PAGED = {"DescribeInstances": "reservationSet", "DescribeVolumes": "volumeSet", "DescribeSecurityGroups": "securityGroupInfo"}
STATES = {"starting": ("0", "pending"), "running": ("16", "running"), "off": ("80", "stopped"), "gone": ("48", "terminated")}
# moto does not know the values of these.
OWN_FILTERS = {"instance-state-name": "instanceState/name", "client-token": "clientToken"}
Parameters = dict[str, str]


def keep(root: Element, name: str, is_kept: Callable[[Element], bool]) -> None:
    for parent in root.findall(name):
        parent[:] = list(filter(is_kept, parent))


def put(parent: Element, name: str, text: str | None) -> None:
    parent[:] = [child for child in parent if child.tag != name]
    if text is not None:
        SubElement(parent, name).text = text


def tagged(kind: str, labels: dict[str, str]) -> Parameters:
    tags = {f"Tag.{n}.{part}": text for n, pair in enumerate(labels.items(), 1) for part, text in zip(("Key", "Value"), pair, strict=True)}
    return {f"TagSpecification.1.{name}": text for name, text in (tags | {"ResourceType": kind}).items()} if labels else {}


def labels_in(instance: Element) -> dict[str, str]:
    return {tag.findtext("key", ""): tag.findtext("value", "") for tag in instance.findall("tagSet/item")}


def rules_in(group: Element, side: str) -> list[Rule]:
    def rule(item: Element) -> Rule:
        protocol, low, high = (item.findtext(name, "") for name in ("ipProtocol", "fromPort", "toPort"))
        ports = None if protocol not in ("tcp", "udp", "6", "17") else low if low == high else f"{low}-{high}"
        networks = [each.text or "" for each in item.iter() if each.tag in ("cidrIp", "cidrIpv6")]
        return Rule("all" if protocol == "-1" else protocol, ports, networks)

    return [rule(item) for item in group.findall(f"{side}/item")]


def xml_reply(status: int, text: str) -> Reply:
    return Reply(status, f'<?xml version="1.0" encoding="UTF-8"?>\n{text}'.encode(), {"Content-Type": "text/xml;charset=UTF-8"})


class Ec2(Api):
    def __init__(self, world: World, moto: Moto) -> None:
        self.world, self.moto = world, moto
        self.runs: dict[tuple[str, str, str], tuple[Parameters, Element]] = {}
        self.client_tokens: dict[str, str] = {}
        self.groups: dict[tuple[str, str], list[Element]] = {}

    def facts(self) -> Json:
        plans = {"plan": PLAN, "sold_out_plan": SOLD_OUT_PLAN, "arm_plan": ARM_PLAN}
        return {"access_key": ACCESS_KEY, "region": REGION, "image": IMAGE, "described": True, **plans}

    def answer(self, request: Request) -> Reply | None:
        world = self.world
        if target := request.headers.get("X-Amz-Target"):
            world.requests.append(target)
            reply = json_reply(400, {"__type": "AccessDeniedException", "Message": f"User is not authorized to perform {target}"})
            return Reply(reply.status, reply.body, {"Content-Type": "application/x-amz-json-1.1"})
        form = request.body.decode() if request.headers.get_content_type() == "application/x-www-form-urlencoded" else ""
        parameters = dict(parse_qsl(f"{request.target.partition('?')[2]}&{form}", keep_blank_values=True))
        action = parameters.get("Action", "")
        name = action if parameters.get("DryRun") == "true" else CALLS.get(action, action)
        world.requests.append(name)
        if take(world.faults.drop_request, name):
            return None
        try:
            root = self.perform(request, action, parameters)
        except Refusal as refusal:
            if refusal.violation:
                world.violations.append(f"{action}: {refusal.message}")
            error = f"<Error><Code>{refusal.code}</Code><Message>{escape(refusal.message)}</Message></Error>"
            reply = xml_reply(refusal.status, f"<Response><Errors>{error}</Errors><RequestID>{uuid4()}</RequestID></Response>")
            reply.headers |= {"Retry-After": "1"} if refusal.status == 503 else {}
            return reply
        root.set("xmlns", "http://ec2.amazonaws.com/doc/2016-11-15/")
        return None if take(world.faults.drop_reply, name) else xml_reply(200, tostring(root, encoding="unicode"))

    def perform(self, request: Request, action: str, parameters: Parameters) -> Element:
        if self.world.faults.is_limited():
            raise Refusal(503, "RequestLimitExceeded", "Request limit exceeded.")
        secret, region = signer(request, "ec2")
        if region not in REGIONS:
            raise Refusal(401, "AuthFailure", "AWS was not able to validate the provided access credentials")
        self.world.validated += 1
        account, tree = ACCOUNTS[secret], check(parameters)
        if action.startswith("Describe"):
            return self.describe(account, region, parameters, tree)
        if secret == READ_ONLY_TOKEN:
            raise Refusal(403, "UnauthorizedOperation", "You are not authorized to perform this operation.")
        if action in NEEDS_GROUP and take(self.world.faults.unknown_group, CALLS[action]):
            raise Refusal(400, "InvalidGroup.NotFound", "The security group does not exist")
        if action == "AuthorizeSecurityGroupIngress":
            self.count_rules(account, region, parameters)
        if action == "RunInstances":
            return self.run(account, region, parameters)
        root = self.moto.ask(account, region, parameters)
        for machine in [each for each in self.world.present(account) if each.id in parameters.values()]:
            self.world.touch(machine)
            if action == "TerminateInstances":
                self.world.destroy(machine)
            else:
                self.read(machine, self.moto.ask(account, region, {"Action": "DescribeInstances", "InstanceId.1": machine.id}))
        if "SecurityGroup" in action:
            self.read_groups(account, region)
        return root

    def count_rules(self, account: str, region: str, parameters: Parameters) -> None:
        """Each source of a port range is a rule."""
        groups = [group for group in self.groups.get((account, region), []) if group.findtext("groupId") == parameters.get("GroupId")]
        sources = [source for group in groups for rule in rules_in(group, "ipPermissions") for source in rule.networks]
        sources += [text for name, text in parameters.items() if name.endswith(("CidrIp", "CidrIpv6"))]
        ipv6 = sum(":" in source for source in sources)
        if max(ipv6, len(sources) - ipv6) > self.world.faults.rule_quota:
            raise Refusal(400, "RulesPerSecurityGroupLimitExceeded", "The maximum number of rules per security group has been reached.")

    def describe(self, account: str, region: str, parameters: Parameters, tree: Json) -> Element:
        action, start = parameters["Action"], parameters.get("NextToken", "page=0").removeprefix("page=")
        if not start.isdecimal():
            raise Refusal(400, "InvalidPaginationToken", "The pagination token is not valid.", violation=True)
        if "MaxResults" in tree and "InstanceId" in tree:
            raise Refusal(400, "InvalidParameterCombination", "instancesSet cannot be used with maxResults", violation=True)
        parameters = {name: text for name, text in parameters.items() if name not in ("MaxResults", "NextToken")}
        if action == "DescribeInstances":
            root = self.instances(account, region, parameters, tree)
        elif action == "DescribeInstanceTypes":
            if unknown := set(tree.get("InstanceType", {}).values()) - set(PLANS):
                raise Refusal(400, "InvalidInstanceType", f"The following supplied instance types do not exist: [{min(unknown)}]")
            plans = {} if "InstanceType" in tree else {f"InstanceType.{n}": plan for n, plan in enumerate(PLANS, 1)}
            root = self.moto.ask(account, region, parameters | plans)
        elif action == "DescribeInstanceTypeOfferings":
            at = f"Filter.{len(tree.get('Filter', {})) + 1}"
            plans = {f"{at}.Value.{n}": plan for n, plan in enumerate(PLANS, 1)} | {f"{at}.Name": "instance-type"}
            root = self.moto.ask(account, region, parameters | ({} if "instance-type" in parameters.values() else plans))
            keep(root, "instanceTypeOfferingSet", lambda item: item.findtext("instanceType") in set(PLANS) - {SOLD_OUT_PLAN})
        else:
            root = self.moto.ask(account, region, parameters)
            keep(root, "regionInfo", lambda item: item.findtext("regionName") in REGIONS)
        if action in PAGED and not {"InstanceId", "VolumeId", "GroupId"} & set(tree):
            for items in root.findall(PAGED[action]):
                end = int(start) + PAGE
                put(root, "nextToken", f"page={end}" if end < len(items) else None)
                items[:] = items[int(start) : end]
        return root

    def instances(self, account: str, region: str, parameters: Parameters, tree: Json) -> Element:
        filters = list(tree.get("Filter", {}).values())
        parameters = {name: text for name, text in parameters.items() if not name.startswith("Filter.")}
        for n, each in enumerate([each for each in filters if each["Name"] not in OWN_FILTERS], 1):
            parameters |= {f"Filter.{n}.Name": each["Name"]} | {f"Filter.{n}.Value.{m}": text for m, text in each.get("Value", {}).items()}

        def is_shown(reservation: Element) -> bool:
            [instance] = reservation.findall("instancesSet/item")
            machine = self.show(instance)
            own = [each for each in filters if each["Name"] in OWN_FILTERS]
            fits = all(instance.findtext(OWN_FILTERS[each["Name"]]) in each.get("Value", {}).values() for each in own)
            return fits and ("InstanceId" in tree or self.world.is_listed(machine))

        root = self.moto.ask(account, region, parameters)
        keep(root, "reservationSet", is_shown)
        return root

    def show(self, instance: Element) -> Machine:
        machine = self.world.machines[instance.findtext("instanceId", "")]
        address = machine.address if machine.state == "running" else None
        put(instance, "ipAddress", address)
        put(instance, "dnsName", address and f"ec2-{address.replace('.', '-')}.example")
        put(instance, "clientToken", self.client_tokens.get(machine.id, ""))
        for interface in instance.findall("networkInterfaceSet/item") + instance.findall(".//privateIpAddressesSet/item"):
            put(interface, "association", None)
            if address:
                put(SubElement(interface, "association"), "publicIp", address)
        for state in instance.findall("instanceState"):
            for name, text in zip(("code", "name"), STATES[machine.state], strict=True):
                put(state, name, text)
        return machine

    def run(self, account: str, region: str, parameters: Parameters) -> Element:
        token, plan, image = parameters.get("ClientToken", ""), parameters.get("InstanceType", "m1.small"), parameters.get("ImageId", "")
        try:
            user_data = base64.b64decode(parameters.get("UserData", ""), validate=True)
        except ValueError:
            raise Refusal(400, "InvalidParameterValue", "Invalid BASE64 encoding of user data.", violation=True) from None
        wrong = {
            "User data is limited to 16384 bytes": len(user_data) > 16 << 10,
            "A client token has at most 64 ASCII characters": len(token) > 64 or not token.isascii(),
            "The mock starts one instance at a time": (parameters["MinCount"], parameters["MaxCount"]) != ("1", "1"),
            "Network interfaces and instance-level security groups or subnets may not be specified on the same request": (
                any(name.startswith("NetworkInterface.") for name in parameters)
                and any(name.startswith(("SecurityGroup", "SubnetId")) for name in parameters)
            ),
        }
        if message := next((message for message, is_wrong in wrong.items() if is_wrong), None):
            raise Refusal(400, "InvalidParameterValue", message, violation=True)
        if token and (account, region, token) in self.runs:
            earlier, root = self.runs[account, region, token]
            if earlier != parameters:
                raise Refusal(400, "IdempotentParameterMismatch", "Arguments on this idempotent request are inconsistent.")
        else:
            self.refuse_run(plan, image)
            credits = parameters.get("CreditSpecification.CpuCredits")
            if credits and not plan.startswith("t"):
                raise Refusal(400, "InstanceCreditSpecification.NotSupported", f"{plan} has no CPU credits.", violation=True)
            root = self.moto.ask(account, region, parameters)
            machine = self.read(Machine("", account, "", region, plan, image, {}), root)
            machine.placement = self.zone(account, region, parameters)
            machine.is_encrypted = parameters.get("BlockDeviceMapping.1.Ebs.Encrypted") == "true"
            machine.cpu_credits = credits or ("unlimited" if plan.startswith("t") else None)
            self.runs[account, region, token], self.client_tokens[machine.id] = (parameters, root), token
            self.read_groups(account, region)
            self.world.create(machine, user_data.decode(errors="replace"), self.filter_of(machine), "ubuntu-24.04")
        self.show(root.findall("instancesSet/item")[0])
        return root

    def zone(self, account: str, region: str, parameters: Parameters) -> str:
        """Left to itself, EC2 may choose the same one each time."""
        if subnet := parameters.get("NetworkInterface.1.SubnetId"):
            return self.moto.ask(account, region, {"Action": "DescribeSubnets", "SubnetId.1": subnet}).findtext(".//availabilityZone", "")
        return parameters.get("Placement.AvailabilityZone", f"{region}a")

    def refuse_run(self, plan: str, image: str) -> None:
        if plan not in PLANS:
            raise Refusal(400, "InvalidParameterValue", f"Invalid value '{plan}' for InstanceType.")
        if image not in IMAGES:
            raise Refusal(400, "InvalidAMIID.NotFound", f"The image id '[{image}]' does not exist")
        if (IMAGES[image] == "arm64") != (plan == ARM_PLAN):
            raise Refusal(400, "InvalidParameterValue", "The architecture of the instance type does not match that of the specified AMI.")
        if self.world.faults.quota:
            raise Refusal(400, "VcpuLimitExceeded", "You have requested more vCPU capacity than your current vCPU limit allows.")
        if self.world.faults.sold_out or plan == SOLD_OUT_PLAN:
            raise Refusal(500, "InsufficientInstanceCapacity", f"We currently do not have sufficient {plan} capacity.")

    def read(self, machine: Machine, root: Element) -> Machine:
        [instance] = root.findall(".//instancesSet/item")
        machine.id, machine.labels = instance.findtext("instanceId", ""), labels_in(instance)
        machine.name = machine.labels.get("Name", "")
        machine.firewalls = [each.text or "" for each in instance.findall(".//groupSet/item/groupId")]
        return machine

    def read_groups(self, account: str, region: str) -> None:
        self.groups[account, region] = self.moto.ask(account, region, {"Action": "DescribeSecurityGroups"}).findall(
            "securityGroupInfo/item"
        )

    def add_bystander(self, account: str, name: str, labels: dict[str, str]) -> Machine:
        parameters = {"Action": "RunInstances", "ImageId": IMAGE, "InstanceType": PLAN, "MinCount": "1", "MaxCount": "1"}
        root = self.moto.ask(account, REGION, parameters | tagged("instance", labels and labels | {"Name": name}))
        machine = self.read(Machine("", account, "", REGION, PLAN, IMAGE, {}), root)
        machine.name = name
        return self.world.add_bystander(machine)

    def add_volume(self, labels: dict[str, str]) -> str:
        parameters = {"Action": "CreateVolume", "AvailabilityZone": f"{REGION}a", "Size": "10"}
        return self.moto.ask(OWN, REGION, parameters | tagged("volume", labels)).findtext("volumeId", "")

    def unlabel(self, machine: Machine) -> None:
        if keys := {f"Tag.{n}.Key": key for n, key in enumerate(set(machine.labels) - {"Name"}, 1)}:
            self.moto.ask(machine.account, machine.region, {"Action": "DeleteTags", "ResourceId.1": machine.id} | keys)
        machine.labels = {key: value for key, value in machine.labels.items() if key == "Name"}

    def filter_of(self, machine: Machine) -> Filter:
        groups = self.groups[machine.account, machine.region]
        own = [each for each in groups if each.findtext("groupId") in machine.firewalls]
        own = own or [each for each in groups if each.findtext("groupName") == "default"]
        return Filter(*([rule for group in own for rule in rules_in(group, side)] for side in ("ipPermissions", "ipPermissionsEgress")))

    def inbound_rules(self) -> list[Rule]:
        groups = [group for (account, _), groups in self.groups.items() if account == OWN for group in groups]
        return [rule for group in groups if group.findtext("groupName") != "default" for rule in rules_in(group, "ipPermissions")]
