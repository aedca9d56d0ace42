"""Prints operations of an OpenAPI description, without references. Usage: bundle.py FILE 'GET /path'..."""

import json
import re
import sys
from functools import cache
from pathlib import Path
from typing import Any


@cache
def read(file: Path) -> Any:
    if file.suffix == ".json":
        return json.loads(file.read_text())
    import yaml  # type: ignore[import-untyped]

    # PyYAML reads YAML 1.1, in which a droplet's status `off` is false.
    return yaml.load(re.sub(r"(?m)- off$", "- 'off'", file.read_text()), getattr(yaml, "CSafeLoader", yaml.SafeLoader))


def resolve(node: Any, file: Path) -> Any:
    if isinstance(node, list):
        return [resolve(each, file) for each in node]
    if not isinstance(node, dict):
        return node
    if "$ref" not in node:
        return {name: resolve(each, file) for name, each in node.items() if name not in ("example", "examples", "x-codeSamples")}
    path, _, pointer = node["$ref"].partition("#")
    file = (file.parent / path).resolve() if path else file
    target = read(file)
    for name in filter(None, pointer.split("/")):
        target = target[name]
    return resolve(target, file)


if __name__ == "__main__":
    source, calls = Path(sys.argv[1]), sys.argv[2:]
    operations = {f"{method.upper()} {path}": each for path, item in read(source)["paths"].items() for method, each in item.items()}
    json.dump({call: resolve(operations[call], source) for call in calls if call in operations}, sys.stdout, default=str)
