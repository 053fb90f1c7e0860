"""Converts values to plain data without regard to a declared type."""

import math
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import msgspec

from . import _pydantic
from ._defaults import PLAIN_TYPES as PLAIN_TYPES
from ._defaults import with_defaults

_KEPT_TYPES = (bytes, bytearray, memoryview, datetime)


class Misfit(ValueError):
    """A part of a value does not fit its type. Its text is worded like msgspec's."""

    def __init__(self, text: str, path: list[Any] | None = None) -> None:
        super().__init__(text)
        self.text = text
        self.path = path or []

    def __str__(self) -> str:
        steps = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in self.path)
        return f"{self.text} - at `${steps}`" if steps else self.text


def misfit_at(step: object, error: Exception) -> Misfit:
    """Returns the error of a part as that of the value which contains it."""
    misfit = error if isinstance(error, Misfit) else Misfit(str(error))
    misfit.path.insert(0, step)
    return misfit


def expected(wanted: str, found: object) -> Misfit:
    return Misfit(f"Expected `{wanted}`, got `{'null' if found is None else type(found).__name__}`")


def to_data(value: object, *, reveals_secrets: bool = False) -> Any:
    if type(value) in PLAIN_TYPES:
        return value
    return _to_builtins(with_defaults(value), _revealed if reveals_secrets else _converted)


def _to_builtins(value: object, hook: Callable[[Any], Any]) -> Any:
    return _with_times_as_text(msgspec.to_builtins(value, builtin_types=_KEPT_TYPES, enc_hook=hook))


def pack(value: object) -> bytes:
    return encode(to_data(value))


def pack_as_given(value: object) -> bytes:
    """Like `pack`, but omits the fields whose defaults are only in their class."""
    return encode(_to_builtins(value, _converted))


def to_json(value: object) -> bytes:
    data = to_data(value)
    _check_finite(data, "$")
    return msgspec.json.encode(data)


def _revealed(value: Any) -> Any:
    return value.get_secret_value() if _pydantic.is_secret(value) else _converted(value)


def _converted(value: Any) -> Any:
    cls = type(value)
    if _pydantic.is_model(cls):
        return _pydantic.to_data(value)
    if cls.__module__ in ("pydantic.networks", "pydantic_core._pydantic_core", "ipaddress", "pathlib"):
        return str(value)
    if cls.__module__ == "numpy":
        return value.tolist()
    if isinstance(value, deque):
        return list(value)
    if isinstance(value, str):
        return str.__str__(value)
    raise TypeError(f"a value of the type {cls.__name__} can't be encoded")


def _with_times_as_text(data: Any) -> Any:
    if isinstance(data, dict):
        return {_with_times_as_text(key): _with_times_as_text(item) for key, item in data.items()}
    if isinstance(data, list | tuple):
        return tuple(map(_with_times_as_text, data))
    if not isinstance(data, datetime):
        return data
    if (offset := data.utcoffset()) is None:
        raise ValueError(f"the datetime {data} has no time zone; give it one, such as tzinfo=UTC")
    # Historical zones have offsets with seconds, which RFC 3339 lacks.
    return msgspec.to_builtins(data.astimezone(UTC) if offset.total_seconds() % 60 else data)


def _check_finite(data: Any, path: str) -> None:
    if isinstance(data, dict | tuple):
        for key, item in data.items() if isinstance(data, dict) else enumerate(data):
            _check_finite(item, f"{path}.{key}")
    elif isinstance(data, float) and not math.isfinite(data):
        raise ValueError(f"JSON has no {data} - at `{path}`")


encode = msgspec.msgpack.Encoder(enc_hook=_converted).encode
"""Writes an extension type for a datetime, so a value that may have one needs `pack`."""
