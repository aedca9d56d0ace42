"""As much of JSON Schema as the providers' OpenAPI descriptions use. References must be resolved already."""

import re
from collections.abc import Iterator
from typing import Any

from web import Json

TYPES: dict[str, list[type]] = {
    "object": [dict],
    "array": [list],
    "string": [str],
    "integer": [int],
    "number": [int, float],
    "boolean": [bool],
}
TYPES["null"] = [type(None)]
BOUNDS = {int: ("minimum", "maximum"), float: ("minimum", "maximum"), str: ("minLength", "maxLength"), list: ("minItems", "maxItems")}


def errors(schema: Json, value: Any, at: str) -> Iterator[str]:
    if value is None and schema.get("nullable"):
        return
    names = schema.get("type", list(TYPES))
    if not any(type(value) in TYPES[name] for name in ([names] if isinstance(names, str) else names)):
        yield f"{at} is not of type {names}"
        return
    if "enum" in schema and value not in schema["enum"] and not (value is None and "null" in names):
        yield f"{at} is not one of {schema['enum']}"
    if isinstance(value, str) and not re.search(schema.get("pattern", ""), value):
        yield f"{at} does not match {schema['pattern']}"
    if type(value) in BOUNDS:
        (low, high), size = BOUNDS[type(value)], len(value) if isinstance(value, str | list) else value
        if not schema.get(low, size) <= size <= schema.get(high, size):
            yield f"{at} is outside its {low} or {high}"
    for part in schema.get("allOf", []):
        yield from errors(part, value, at)
    for word in {"anyOf", "oneOf"} & set(schema):
        found = [list(errors(part, value, at)) for part in schema[word]]
        if [] not in found or (word == "oneOf" and found.count([]) > 1):
            yield f"{at} does not fit {word}: {found}"
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from errors(schema.get("items", {}), item, f"{at}[{index}]")
    if isinstance(value, dict):
        yield from (f"{at}.{name} is missing" for name in schema.get("required", []) if name not in value)
        for name, item in value.items():
            if isinstance(part := schema.get("properties", {}).get(name, schema.get("additionalProperties")), dict):
                yield from errors(part, item, f"{at}.{name}")


def branches(schema: Json) -> list[Json]:
    return [schema, *(each for word in ("allOf", "anyOf", "oneOf") for part in schema.get(word, []) for each in branches(part))]


def unknown(schemas: list[Json], value: Any, at: str) -> Iterator[str]:
    """Fields that no branch names. JSON Schema itself accepts them."""
    parts = [part for schema in schemas for part in branches(schema)]
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from unknown([part["items"] for part in parts if "items" in part], item, f"{at}[{index}]")
    if isinstance(value, dict) and any("properties" in part for part in parts):
        for name, item in value.items():
            known = [part["properties"][name] for part in parts if name in part.get("properties", {})]
            yield from unknown(known, item, f"{at}.{name}") if known else [f"{at}.{name} is unknown"]


def check(schema: Json, value: Any, at: str) -> list[str]:
    return [*errors(schema, value, at), *unknown([schema], value, at)]


def of(shape: Any) -> Json:
    """The schema of a shape such as `{"name!": str, "tags": [str], "image": (str, int)}`, in which `!` marks what is required."""
    if isinstance(shape, dict):
        properties = {name.rstrip("!"): of(part) for name, part in shape.items()}
        return {"type": "object", "properties": properties, "required": [name[:-1] for name in shape if name.endswith("!")]}
    if isinstance(shape, list):
        return {"type": "array", "items": of(shape[0])}
    if isinstance(shape, tuple):
        return {"anyOf": [of(part) for part in shape]}
    if isinstance(shape, set):
        return {"enum": sorted(shape)}
    return {"type": next(name for name, types in TYPES.items() if types == [shape or type(None)])}
