"""Checks requests and replies against the published OpenAPI descriptions, which must not be copied into this repository.

The makers' packages do not have them, so MAINSTAY_API_DESCRIPTIONS names a directory with:

    hetzner/cloud.spec.json        https://docs.hetzner.cloud/cloud.spec.json; github.com/triargos/effect-hcloud has a copy in spec/
    digitalocean/specification/    that folder of github.com/digitalocean/openapi

The first use writes KIND.bundle.json there. For DigitalOcean that takes PyYAML, from .deps/moto if it exists.
"""

import json
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import schema
from web import Json, Reply

HERE = Path(__file__).resolve().parent
MOTO = (HERE / "../../.deps/moto").resolve()
SOURCES = {"hetzner": "hetzner/cloud.spec.json", "digitalocean": "digitalocean/specification/DigitalOcean-public.v2.yaml"}


def typed(part: Json, texts: list[str]) -> Any:
    if part.get("type") == "array":
        return [typed(part["items"], [text]) for text in texts]
    with suppress(ValueError):
        return json.loads(texts[-1]) if part.get("type") in ("integer", "number", "boolean") else texts[-1]
    return texts[-1]


class Description:
    def __init__(self, operations: Json) -> None:
        self.operations = operations

    def check_request(self, call: str, parameters: dict[str, list[str]], body: Any) -> list[str]:
        """`call` is a method and a path as the description has it. `parameters` are those of the path and the query."""
        if not (operation := self.operations.get(call)):
            return ["the description has no such call"]
        described = {each["name"]: each for each in operation.get("parameters", [])}
        found = [f"parameter {name} is missing" for name, each in described.items() if each.get("required") and name not in parameters]
        for name, texts in parameters.items():
            part = described.get(name, {}).get("schema")
            found += schema.check(part, typed(part, texts), name) if part else [f"parameter {name} is unknown"]
        if "requestBody" in operation:
            found += schema.check(operation["requestBody"]["content"]["application/json"]["schema"], body, "body")
        return found

    def check_reply(self, call: str, reply: Reply) -> list[str]:
        responses, status = self.operations.get(call, {}).get("responses", {}), str(reply.status)
        names = [status, f"{status[0]}xx", "default"] if reply.status >= 400 else [status]
        if (response := next((responses[name] for name in names if name in responses), None)) is None:
            return [f"status {status} is not described"]
        if "content" not in response:
            return ["the reply must be empty"] if reply.body else []
        return schema.check(response["content"]["application/json"]["schema"], json.loads(reply.body or "null"), "reply")


def load(kind: str, calls: list[str]) -> Description | None:
    root = os.environ.get("MAINSTAY_API_DESCRIPTIONS")
    if not root or not (source := Path(root, SOURCES[kind])).exists():
        return None
    cache, key = Path(root, f"{kind}.bundle.json"), [source.stat().st_mtime_ns, *calls]
    with suppress(OSError, ValueError):
        if (cached := json.loads(cache.read_text()))["key"] == key:
            return Description(cached["operations"])
    python = MOTO / "bin/python" if MOTO.exists() else sys.executable
    operations = json.loads(subprocess.check_output([python, HERE / "bundle.py", source, *calls], stdin=subprocess.DEVNULL))
    with suppress(OSError):
        (new := cache.with_suffix(f".{os.getpid()}")).write_text(json.dumps({"key": key, "operations": operations}))
        new.rename(cache)
    return Description(operations)
