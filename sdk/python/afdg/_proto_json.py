"""Converts payloads from and to protobuf's JSON mapping, by the shapes of their messages."""

import base64
import math
from typing import Any

from ._shapes import Shape

_ZEROS = {
    "bool": False,
    "int": 0,
    "float": 0.0,
    "string": "",
    "bytes": b"",
    "time": "1970-01-01T00:00:00Z",
    "json": None,
}
_NON_FINITE = {math.inf: "Infinity", -math.inf: "-Infinity"}


def to_json(messages: list[Shape], kind: Any, value: Any) -> Any:
    """Converts the plain data of a payload."""
    match kind:
        case "int":
            return str(value)
        case "float" if not math.isfinite(value):
            return _NON_FINITE.get(value, "NaN")
        case "bytes":
            return base64.b64encode(value).decode()
        case {"list": item_kind}:
            return [to_json(messages, item_kind, item) for item in value]
        case {"map": [_, item_kind]}:
            return {str(key): to_json(messages, item_kind, item) for key, item in value.items()}
        case {"message": position}:
            return {
                _sent_name(field["name"]): to_json(messages, field["type"], value[field["name"]])
                for field in messages[position]["fields"]
                if field["name"] in value and (value[field["name"]] is not None or field["type"] == "json")
            }
    return value


def from_json(messages: list[Shape], kind: Any, value: Any) -> Any:
    """Returns the plain data of a payload."""
    match kind:
        case "int":
            return int(value)
        case "float":
            return float(value)
        case "bytes":
            return base64.b64decode(value)
        case "json":
            return _with_integers(value)
        case {"list": item_kind}:
            return [from_json(messages, item_kind, item) for item in value]
        case {"map": [key_kind, item_kind]}:
            return {
                from_json(messages, key_kind, key): from_json(messages, item_kind, item)
                for key, item in value.items()
            }
        case {"message": position}:
            return _message(messages, position, value)
    return value


def _message(messages: list[Shape], position: int, value: dict[str, Any]) -> dict[str, Any]:
    data = {}
    for field in messages[position]["fields"]:
        name, kind = field["name"], field["type"]
        found = next((key for key in (name, _camel_case(name)) if key in value), None)
        if found is not None and (value[found] is not None or kind == "json"):
            data[name] = from_json(messages, kind, value[found])
        elif field["absent"] != "omit":
            data[name] = None if field["absent"] == "null" else _zero(messages, kind)
    return data


def _zero(messages: list[Shape], kind: Any) -> Any:
    match kind:
        case {"list": _}:
            return []
        case {"map": _}:
            return {}
        case {"enum": names}:
            return names[0]
        case {"message": position}:
            return _message(messages, position, {})
    return _ZEROS[kind]


def _with_integers(value: Any) -> Any:
    """`google.protobuf.Value` has only floats. Whole ones become integers, as they do for handlers."""
    if isinstance(value, dict):
        return {key: _with_integers(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_integers(item) for item in value]
    return int(value) if isinstance(value, float) and value.is_integer() and abs(value) <= 2**53 else value


def _sent_name(name: str) -> str:
    """`from_` stands for a field `from` or `from_`, and both have the JSON name `from`."""
    return _camel_case(name) if name.endswith("_") else name


def _camel_case(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(word[:1].upper() + word[1:] for word in others)
