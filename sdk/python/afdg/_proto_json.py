"""Converts payloads from and to protobuf's JSON mapping, by the shapes of their messages."""

import base64
import math
from typing import Any

from ._shapes import Shape
from ._writing import UNSET_KEY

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


def to_json(messages: list[Shape], kind: Any, value: Any, sends_unset: bool) -> Any:
    """Converts the plain data of a payload. `sends_unset` is for a receiver that may have other defaults."""
    match kind:
        case "int":
            return str(value)
        case "float" if not math.isfinite(value):
            return _NON_FINITE.get(value, "NaN")
        case "bytes":
            return base64.b64encode(value).decode()
        case {"list": item_kind}:
            return [to_json(messages, item_kind, item, sends_unset) for item in value]
        case {"map": [_, item_kind]}:
            return {str(key): to_json(messages, item_kind, item, sends_unset) for key, item in value.items()}
        case {"message": position}:
            value = {"value": value} if _is_wrapper(messages[position]) else value
            left_out = () if sends_unset else value.get(UNSET_KEY, ())
            data = {}
            for field in messages[position]["fields"]:
                name, item = field["name"], value.get(field["name"])
                if item is not None and name not in left_out:
                    data[_sent_name(name)] = to_json(messages, field["type"], item, sends_unset)
                elif (
                    item is None
                    and name in value
                    and (field["type"] == "json" or field["rules"].get("tracked"))
                ):
                    data[_sent_name(name)] = None
            return data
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


def _message(messages: list[Shape], position: int, value: dict[str, Any]) -> Any:
    data = {}
    for field in messages[position]["fields"]:
        name, kind, is_tracked = (field["name"], field["type"], field["rules"].get("tracked"))
        found = next((key for key in (name, _camel_case(name)) if key in value), None)
        if found is not None and (value[found] is not None or kind == "json"):
            data[name] = from_json(messages, kind, value[found])
        elif field["absent"] != "omit" and (found is not None or not is_tracked):
            data[name] = None if field["absent"] == "null" else _zero(messages, kind)
    return data["value"] if _is_wrapper(messages[position]) else data


def _is_wrapper(message: Shape) -> bool:
    return bool(message.get("json", {}).get("unwrap")) and "oneof" not in message["fields"][0]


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
