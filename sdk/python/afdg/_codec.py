"""Converts typed values from and to payloads: MessagePack with field names, and without extension types."""

import math
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import cached_property, lru_cache
from typing import Any, Generic, TypeVar

import msgspec
import msgspec.inspect as types

from . import _pydantic
from ._errors import DeclarationError

T = TypeVar("T")

CODEC_ERRORS = (msgspec.MsgspecError, TypeError, ValueError, OverflowError, RecursionError)
"""What encoding and decoding raise for a value that does not fit."""

_KEPT_TYPES = (bytes, bytearray, memoryview, datetime)


class Codec(Generic[T]):
    """The conversions of one type. They are prepared at first use, when forward references resolve."""

    def __init__(self, annotation: Any, place: str) -> None:
        self.annotation = annotation
        self.place = place

    def encode(self, value: T) -> bytes:
        payload = self._pack(value)
        # Python does not enforce annotations, and nobody could read a value of another type.
        self.decode(payload)
        return payload

    @cached_property
    def decode(self) -> Callable[[bytes], T]:
        self.check()
        return msgspec.msgpack.Decoder(self.annotation, dec_hook=_pydantic.from_data).decode

    @cached_property
    def decode_json(self) -> Callable[[bytes], T]:
        self.check()
        return msgspec.json.Decoder(self.annotation, dec_hook=_pydantic.from_data).decode

    def check(self) -> list[types.Type]:
        """Returns all types within this one, or raises a `DeclarationError` for an unsupported one."""
        return list(_parts(type_info(self.annotation, self.place), self.place, set()))

    @cached_property
    def _pack(self) -> Callable[[Any], bytes]:
        # msgspec would write an extension type for a datetime.
        if any(isinstance(p, types.DateTimeType | types.AnyType | types.CustomType) for p in self.check()):
            return pack
        return _ENCODER.encode


def codec_of(annotation: Any, place: str) -> Codec[Any]:
    """Returns a shared codec, for types that handlers name while they run."""
    try:
        return _shared_codec(annotation, place)
    except TypeError:
        return Codec(annotation, place)


_shared_codec = lru_cache(maxsize=1024)(Codec[Any])


def type_info(annotation: Any, place: str) -> types.Type:
    try:
        return types.type_info(annotation)
    except NameError as error:
        raise DeclarationError(f"{place}: {error}; define or import the type at the top level") from None
    except TypeError as error:
        raise DeclarationError(f"{place}: {error}") from None


def fields_of(info: types.Type, place: str) -> list[tuple[types.Field, str]] | None:
    """Returns the fields of a structure with their descriptions, or `None` for another type."""
    if isinstance(info, types.CustomType) and _pydantic.is_model(info.cls):
        try:
            prefix = f"{place}, field '{info.cls.__name__}"
            return _pydantic.fields(info.cls, lambda hint, name: type_info(hint, f"{prefix}.{name}'"))
        except NameError as error:
            raise DeclarationError(f"{place}: {error}") from None
    if isinstance(info, types.StructType | types.DataclassType | types.TypedDictType | types.NamedTupleType):
        return [(field, _description(field.type)) for field in info.fields]
    return None


def pack(value: object) -> bytes:
    """Encodes a value without regard to a declared type."""
    return _ENCODER.encode(_with_times_as_text(_to_builtins(value)))


def to_json(value: object) -> bytes:
    data = _with_times_as_text(_to_builtins(value))
    _check_finite(data, "$")
    return msgspec.json.encode(data)


def _parts(info: types.Type, place: str, seen: set[object]) -> Iterator[types.Type]:
    yield info
    cls = getattr(info, "cls", None)
    # pydantic checks and converts the fields of its models itself.
    if cls in seen or _pydantic.is_model(cls):
        return
    if (fields := fields_of(info, place)) is not None:
        seen.add(cls)
        for field, _ in fields:
            yield from _parts(field.type, f"{place}, field '{field.name}'", seen)
    elif isinstance(info, types.ExtType | types.RawType | types.CustomType):
        name = getattr(cls, "__name__", "msgspec's Ext or Raw")
        raise DeclarationError(
            f"{place}: the type {name} can't be encoded; use a dataclass, a msgspec Struct, a TypedDict, "
            "a pydantic model, or plain values and containers"
        )
    else:
        inner = [getattr(info, name, None) for name in ("type", "item_type", "key_type", "value_type")]
        for part in (*inner, *getattr(info, "types", ()), *getattr(info, "item_types", ())):
            if part is not None:
                yield from _parts(part, place, seen)


def _description(info: types.Type) -> str:
    schema = info.extra_json_schema if isinstance(info, types.Metadata) else None
    return str((schema or {}).get("description", ""))


def _to_builtins(value: object) -> Any:
    return msgspec.to_builtins(value, builtin_types=_KEPT_TYPES, enc_hook=_to_data)


def _to_data(value: Any) -> Any:
    cls = type(value)
    if _pydantic.is_model(cls):
        return _pydantic.to_data(value)
    if _pydantic.kind_of(cls):
        return str(value)
    if cls.__module__ == "numpy":
        return value.tolist()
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
    if data.utcoffset() is None:
        raise ValueError(f"the datetime {data} has no time zone; give it one, such as tzinfo=UTC")
    return msgspec.to_builtins(data)


def _check_finite(data: Any, path: str) -> None:
    if isinstance(data, dict | tuple):
        for key, item in data.items() if isinstance(data, dict) else enumerate(data):
            _check_finite(item, f"{path}.{key}")
    elif isinstance(data, float) and not math.isfinite(data):
        raise ValueError(f"JSON has no {data} - at `{path}`")


_ENCODER = msgspec.msgpack.Encoder(enc_hook=_to_data)
