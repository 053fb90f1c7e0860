"""Tells the node whether a stored item or a promise's value fits its declared type."""

from collections.abc import Iterator
from typing import Any

import msgspec

from ._codec import Codec
from ._errors import encodable
from ._plain import pack

Checked = tuple[str | None, list[str], bytes | None]
"""The decoder's error, the paths of ignored fields, and a readable form of an unreadable item."""


def check_item(codec: Codec[Any], payload: bytes) -> Checked:
    # Validators are the author's code, and may raise anything.
    try:
        written = _written(codec, payload)
    except Exception as error:
        return encodable(error), [], _with_integers(codec, payload)
    return (
        None,
        list(_ignored(codec.with_current_names(msgspec.msgpack.decode(payload)), written, "")),
        None,
    )


def check_promise(codec: Codec[Any], value: bytes) -> Checked:
    try:
        codec.decode_json(value)
    except Exception as error:
        return encodable(error), [], None
    return None, [], None


def _written(codec: Codec[Any], payload: bytes) -> Any:
    """Returns the plain data that a handler would store after reading this item."""
    return codec.data_of(codec.decode(payload))


def _ignored(stored: Any, written: Any, path: str) -> Iterator[str]:
    if isinstance(stored, dict) and isinstance(written, dict):
        for key, item in stored.items():
            if key in written:
                yield from _ignored(item, written[key], f"{path}{key}.")
            else:
                yield f"{path}{key}"
    elif isinstance(stored, list) and isinstance(written, list):
        for index, pair in enumerate(zip(stored, written, strict=False)):
            yield from _ignored(pair[0], pair[1], f"{path}{index}.")


def _with_integers(codec: Codec[Any], payload: bytes) -> bytes | None:
    """Returns the item with `500` for `500.0` where its type needs that, as after an import from JSON."""
    try:
        stored = msgspec.msgpack.decode(payload)
        written = _written(codec, pack(_whole(stored, None)))
        return pack(_whole(stored, written))
    except Exception:
        return None


def _whole(data: Any, written: Any) -> Any:
    """Converts whole floats to integers, except where `written` has a float."""
    if isinstance(data, dict):
        known = written if isinstance(written, dict) else {}
        return {key: _whole(item, known.get(key)) for key, item in data.items()}
    if isinstance(data, list):
        items = written if isinstance(written, list) and len(written) == len(data) else [None] * len(data)
        return list(map(_whole, data, items))
    is_whole = isinstance(data, float) and data.is_integer() and abs(data) <= 2**53
    return int(data) if is_whole and not isinstance(written, float) else data
