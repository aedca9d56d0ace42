"""What the two JSON APIs share: routes, tokens, faults, validation and paging."""

import base64
import hashlib
import json
import re
import time
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from ipaddress import ip_network
from itertools import count
from typing import Any, TypeVar
from urllib.parse import unquote, urlencode

import description
import schema
from web import Json, Reply, Request, json_reply
from world import ACCOUNTS, PAGE, READ_ONLY_TOKEN, Api, Machine, Refusal, World, take

T = TypeVar("T")


@dataclass
class Call:
    request: Request
    account: str
    id: str
    body: Any

    def get(self, name: str) -> str | None:
        return self.request.query.get(name, [None])[-1]

    def allows(self, name: str, value: object) -> bool:
        return name not in self.request.query or value in self.request.query[name]

    def link(self, page: int) -> str:
        return f"http://{self.request.headers['Host']}{self.request.path}?{urlencode(self.request.query | {'page': [page]}, doseq=True)}"

    def page(self, items: list[Json]) -> tuple[list[Json], int, int]:
        """The items, the number of their page, and that of the last one."""
        page = max(1, int(self.get("page") or 1))
        return items[(page - 1) * PAGE : page * PAGE], page, max(1, -(-len(items) // PAGE))


@dataclass
class Route:
    """`query` and `body` are what it accepts. They also hold without the descriptions."""

    call: str
    handler: Callable[[Call], Json | None]
    query: str = ""
    body: Any = None
    status: int = 200
    name: str = ""

    def match(self, method: str, path: str) -> dict[str, str] | None:
        found = re.fullmatch(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", self.call), f"{method} {path}")
        return {name: unquote(text) for name, text in found.groupdict().items()} if found else None


def are_ports(text: str) -> bool:
    found = re.fullmatch(r"(\d+)(?:-(\d+))?", text)
    return bool(found and 1 <= int(found[1]) <= int(found[2] or found[1]) <= 65535)


def is_network(text: str) -> bool:
    try:
        return bool(ip_network(text))
    except ValueError:
        return False


def key_fingerprint(line: str) -> str | None:
    found = re.fullmatch(r"ssh-\S+ (AAAA(?:[A-Za-z0-9+/=]{4})+)( .*)?", line)
    return hashlib.md5(base64.b64decode(found[1])).digest().hex(":") if found else None


class Rest(Api):
    limit: int
    unauthorized: tuple[int, str, str]
    read_only: tuple[int, str, str]
    limited: tuple[int, str, str]
    bad_json: tuple[int, str, str]

    def __init__(self, world: World, kind: str, routes: list[Route]) -> None:
        self.world, self.routes, self.ids = world, routes, count(4_300_000_001)
        self.description = description.load(kind, [route.call for route in routes])

    @abstractmethod
    def error(self, refusal: Refusal) -> Json: ...

    @abstractmethod
    def invalid(self, field: str, message: str, violation: bool = True) -> Refusal: ...

    def found(self, item: T | None) -> T:
        if item is None:
            raise Refusal(404, "not_found", "The resource you requested could not be found.")
        return item

    def machine(self, account: str, id: object) -> Machine:
        return self.found(next((machine for machine in self.world.present(account) if machine.id == str(id)), None))

    def answer(self, request: Request) -> Reply | None:
        world = self.world
        path = request.path.removeprefix(self.prefix) if request.path.startswith(self.prefix) else ""
        route = next((route for route in self.routes if route.match(request.method, path) is not None), None)
        name = (route.name or route.call) if route else f"{request.method} {request.path}"
        world.requests.append(name)
        if take(world.faults.drop_request, name):
            return None
        try:
            if not route:
                raise Refusal(404, "not_found", "The mock has no such call.", violation=True)
            reply = json_reply(route.status, route.handler(self.admit(request, route, route.match(request.method, path) or {})))
        except Refusal as refusal:
            if refusal.violation:
                world.violations.append(f"{request.method} {request.target}: {refusal.message}")
            reply = json_reply(refusal.status, self.error(refusal))
        remaining = 0 if reply.status == 429 else self.limit - 1
        limits = {"RateLimit-Limit": self.limit, "RateLimit-Remaining": remaining, "RateLimit-Reset": int(time.time()) + 1}
        reply.headers |= {name: str(number) for name, number in limits.items()}
        if route and self.description:
            world.validated += 1
            world.violations += [f"the mock's reply to {route.call}: {each}" for each in self.description.check_reply(route.call, reply)]
        return None if reply.status < 300 and take(world.faults.drop_reply, name) else reply

    def admit(self, request: Request, route: Route, in_path: dict[str, str]) -> Call:
        if self.world.faults.is_limited():
            raise Refusal(*self.limited)
        scheme, _, token = request.headers.get("Authorization", "").partition(" ")
        if scheme != "Bearer" or token not in ACCOUNTS:
            raise Refusal(*self.unauthorized)
        if token == READ_ONLY_TOKEN and request.method != "GET":
            raise Refusal(*self.read_only)
        try:
            body = json.loads(request.body) if request.body else None
        except ValueError:
            raise Refusal(*self.bad_json, violation=True) from None
        found = [f"parameter {name} is unknown" for name in request.query if name not in route.query.split()]
        found += [f"{name} is not a number" for name in ("page", "per_page") if not request.query.get(name, ["1"])[-1].isdecimal()]
        found += schema.check(schema.of(route.body), body, "body")
        if request.body and request.headers.get_content_type() != "application/json":
            found.append("Content-Type is not application/json")
        if self.description:
            parameters = request.query | {name: [text] for name, text in in_path.items()}
            found += [f"by the description, {each}" for each in self.description.check_request(route.call, parameters, body)]
        if found:
            raise self.invalid("request", "; ".join(found))
        return Call(request, ACCOUNTS[token], next(iter(in_path.values()), ""), body)
