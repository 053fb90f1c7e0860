"""Lists the values of the Helm chart, from its schema, which refuses all others."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any


def collect(checkout: Path) -> set[str]:
    schema = json.loads((checkout / "deploy/helm/afdg/values.schema.json").read_text())
    return set(of_schema(schema, schema["$defs"], ""))


def of_schema(schema: dict[str, Any], definitions: dict[str, Any], path: str) -> Iterator[str]:
    if "$ref" in schema:
        yield from of_schema(definitions[schema["$ref"].removeprefix("#/$defs/")], definitions, path)
    kinds = schema.get("type", [])
    for kind in [kinds] if isinstance(kinds, str) else kinds:
        yield f"helm {path or '.'}: {kind}"
    for value in schema.get("enum", []):
        yield f"helm {path}: value {json.dumps(value)}"
    for name, inner in schema.get("properties", {}).items():
        yield f"helm {path}.{name}"
        yield from of_schema(inner, definitions, f"{path}.{name}")
    if "items" in schema:
        yield from of_schema(schema["items"], definitions, f"{path}[]")
    for alternative in schema.get("anyOf", []) + schema.get("oneOf", []):
        yield from of_schema(alternative, definitions, path)
