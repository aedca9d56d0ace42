"""Checks requests to EC2 with botocore: the signature, and the parameters against its model."""

import calendar
import hashlib
import re
import time
from collections.abc import Iterator
from typing import Any

from botocore.auth import SigV4Auth  # type: ignore[import-not-found]
from botocore.awsrequest import AWSRequest  # type: ignore[import-not-found]
from botocore.credentials import Credentials  # type: ignore[import-not-found]
from botocore.loaders import Loader  # type: ignore[import-not-found]
from web import Json, Request
from world import ACCOUNTS, Refusal

ACCESS_KEY = "AKIAMOCK000000000000"
MODEL = Loader().load_service_model("ec2", "service-2")
AUTHORIZATION = r"AWS4-HMAC-SHA256 Credential=(\w+)/(\d{8})/([\w-]+)/(\w+)/aws4_request, ?SignedHeaders=([^,]+), ?Signature=(\w+)"
FORMS = {"integer": r"-?\d+", "long": r"-?\d+", "boolean": "true|false"}


def signer(request: Request, service: str) -> tuple[str, str]:
    """The secret key and the region."""
    found, date = re.fullmatch(AUTHORIZATION, request.headers.get("Authorization", "")), request.headers.get("X-Amz-Date", "")
    digest = hashlib.sha256(request.body).hexdigest()
    if found and (found[1], found[2], found[4]) == (ACCESS_KEY, date[:8], service) and "host" in found[5].split(";"):
        headers = {name: request.headers.get(name, "") for name in found[5].split(";")}
        signed = AWSRequest(request.method, f"http://{request.headers['Host']}{request.target}", headers, request.body)
        signed.context["timestamp"] = date
        for secret in ACCOUNTS if headers.get("x-amz-content-sha256", digest) == digest else []:
            auth = SigV4Auth(Credentials(ACCESS_KEY, secret), service, found[3])
            if auth.signature(auth.string_to_sign(signed, auth.canonical_request(signed)), signed) == found[6]:
                if abs(calendar.timegm(time.strptime(date, "%Y%m%dT%H%M%SZ")) - time.time()) > 900:
                    raise Refusal(400, "RequestExpired", "Request has expired.")
                return secret, found[3]
    raise Refusal(401, "AuthFailure", "AWS was not able to validate the provided access credentials")


def nested(parameters: dict[str, str]) -> Any:
    if "" in parameters:
        return parameters[""]
    groups: dict[str, dict[str, str]] = {}
    for name, value in parameters.items():
        head, _, rest = name.partition(".")
        groups.setdefault(head, {})[rest] = value
    return {head: nested(group) for head, group in groups.items()}


def query_name(name: str, member: Json) -> str:
    location = member.get("locationName", name)
    return str(member.get("queryName", location[0].upper() + location[1:]))


def errors(member: Json, value: Any, at: str) -> Iterator[tuple[str, str]]:
    shape = MODEL["shapes"][member["shape"]]
    if isinstance(value, dict) != (shape["type"] in ("structure", "list")):
        yield "InvalidParameterValue", f"{at} must be of type {shape['type']}"
    elif shape["type"] == "structure":
        names = {name: query_name(name, each) for name, each in shape["members"].items()}
        members = {names[name]: each for name, each in shape["members"].items()}
        for name in shape.get("required", []):
            if names[name] not in value:
                yield "MissingParameter", f"The request must contain the parameter {at}{names[name]}"
        for name, part in value.items():
            known = members.get(name)
            yield from (
                errors(known, part, f"{at}{name}.") if known else [("UnknownParameter", f"The parameter {at}{name} is not recognized")]
            )
    elif shape["type"] == "list":
        if set(value) != {str(index + 1) for index in range(len(value))}:
            yield "UnknownParameter", f"The items of {at} must be numbered from 1"
        for index, part in value.items():
            yield from errors(shape["member"], part, f"{at}{index}.")
            name = part.get("Name", "") if shape["member"]["shape"] == "Filter" and isinstance(part, dict) else None
            # Only the documentation names the filters of an action.
            if name is not None and f"<code>{'tag' if name.startswith('tag:') else name + '<'}" not in member["documentation"]:
                yield "InvalidParameterValue", f"The filter '{name}' is invalid"
    # A user may name any instance type, so an unknown one is refused later, and is no violation.
    elif "enum" in shape and value not in shape["enum"] and member["shape"] != "InstanceType":
        yield "InvalidParameterValue", f"{at} is not one of {shape['enum']}"
    elif not re.fullmatch(FORMS.get(shape["type"], "(?s).*"), value):
        yield "InvalidParameterValue", f"{at} must be of type {shape['type']}"
    elif shape["type"] == "integer" and not shape.get("min", int(value)) <= int(value) <= shape.get("max", int(value)):
        yield "InvalidParameterValue", f"{at} is out of range"


def check(parameters: dict[str, str]) -> Json:
    """Returns the parameters as a tree, in which a list has the keys "1", "2" and so on."""
    if not (operation := MODEL["operations"].get(parameters.get("Action"))):
        raise Refusal(400, "InvalidAction", f"The action {parameters.get('Action')} is not valid for this web service.", violation=True)
    if parameters.get("Version") != MODEL["metadata"]["apiVersion"]:
        raise Refusal(400, "NoSuchVersion", "The requested version of service AmazonEC2 does not exist", violation=True)
    tree: Json = nested({name: value for name, value in parameters.items() if name not in ("Action", "Version")})
    if found := list(errors(operation["input"], tree, "")):
        raise Refusal(400, found[0][0], "; ".join(message for _, message in found), violation=True)
    return tree
