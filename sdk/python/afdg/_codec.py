"""Converts typed values from and to payloads: MessagePack with field names, and without extension types.

msgspec converts the types that it knows. For all others, `Writer` and `Reader` follow the type's form.
"""

import contextlib
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from functools import cached_property, lru_cache
from typing import Any, Generic, Literal, TypeVar

import msgspec

from ._annotations import form_of
from ._defaults import with_defaults
from ._differences import Difference, differences, is_equal, is_same
from ._forms import Box, Checked, Form, Items, Leaf, Structure, is_union
from ._plain import encode, pack, pack_as_given
from ._reading import Reader, forget_unset
from ._writing import UNSET_KEY, Writer

T = TypeVar("T")
Usage = Literal["item", "request", "event", "response"]
"""An item and an event are read back whole. A request and a response have only the declared fields, and
pydantic's serializers and exclusions apply to a response. A published record counts as a response."""

CODEC_ERRORS = (msgspec.MsgspecError, TypeError, ValueError, OverflowError, RecursionError)
"""What encoding and decoding raise for a value that does not fit."""

_UNSET_KEY = UNSET_KEY.encode()
_unpack = msgspec.msgpack.Decoder().decode


class Codec(Generic[T]):
    """The conversions of one type. They are prepared at first use, when forward references resolve."""

    def __init__(self, annotation: Any, place: str, usage: Usage = "item", form: Form | None = None) -> None:
        self.annotation = annotation
        self.place = place
        self._usage = usage
        self._form = form

    @cached_property
    def form(self) -> Form:
        """Raises a `DeclarationError` for an unsupported type."""
        return self._form or form_of(self.annotation, self.place)

    def encode(self, value: T) -> bytes:
        """Reads the payload back, because Python enforces no annotations, and validators may convert."""
        if self._native is not None:
            try:
                payload = self._pack(value)
            except TypeError:
                return self._encode_by_form(value)
            if is_equal(value, self._native(payload)):
                return payload
        return self._encode_by_form(value)

    def encode_unchecked(self, value: T) -> bytes:
        """Encodes a value that may break the constraints, such as the default of a `PositiveInt`."""
        with contextlib.suppress(*CODEC_ERRORS):
            return self.encode(value)
        self.decode(payload := encode(self._writers[-1].write(self.form, value)))
        return payload

    @cached_property
    def decode(self) -> Callable[[bytes], T]:
        return self._native or (lambda payload: self._read(self._reader, payload))

    @cached_property
    def decode_json(self) -> Callable[[bytes], T]:
        if self._native is not None:
            return msgspec.json.Decoder(self.annotation).decode
        reader = Reader(is_message=False, is_json=True)
        return lambda text: reader.read(self.form, msgspec.json.decode(text))

    def with_current_names(self, data: Any) -> Any:
        """Returns the plain data of an item, in which fields that were renamed have their new names."""
        return replace(self._reader, visits_all=True).prepared(self.form, data)

    def data_of(self, value: T) -> Any:
        """Returns the plain data that has all of a value's fields."""
        return _unpack(pack(value) if self._native else encode(self._writers[-1].write(self.form, value)))

    def _encode_by_form(self, value: T) -> bytes:
        strict = replace(self._reader, is_lenient=False)
        for writer in self._writers:
            is_last = writer is self._writers[-1]
            try:
                # msgspec writes its own types in more ways than `Writer`, such as a Struct as an array.
                is_packed = self._native is not None and self._usage == "item"
                payload = pack(value) if is_packed else encode(writer.write(self.form, value))
                read = self._native(payload) if self._native else self._read(strict, payload)
            except CODEC_ERRORS:
                if is_last:
                    raise
                continue
            found = [] if self._usage == "response" else list(filter(self._counts, differences(value, read)))
            if not found and (is_last or self._keeps_members(value, read)):
                return payload
            if is_last and all(difference.classes is None for difference in found):
                # A validator may normalize a field that was assigned, or compute one from the others.
                settled = encode(writer.write(self.form, read))
                if is_same(read, self._read(strict, settled)):
                    return payload
        raise next((difference for difference in found if difference.classes), found[0]).misfit()

    def _keeps_members(self, value: T, read: Any) -> bool:
        """Members of a union may have equal values, such as `1` and `Decimal(1)`."""
        if self._usage != "item" or self._native is not None or not self.form.has(is_union):
            return True
        named = self._writers[-1]
        return is_same(named.write(self.form, value), named.write(self.form, read))

    def _counts(self, difference: Difference) -> bool:
        """In a message, `Any` stands for JSON, and a subclass for its declared base."""
        return difference.classes is None or self._usage == "item"

    def _read(self, reader: Reader, payload: bytes) -> Any:
        data = _unpack(payload)
        if not (reader.is_message and _UNSET_KEY in payload):
            return reader.read(self.form, data)
        value = replace(reader, visits_all=True).read(self.form, data)
        forget_unset(self.form, value, data)
        return value

    @cached_property
    def _reader(self) -> Reader:
        is_trusted = self._usage != "request"
        return Reader(self._usage != "item", is_trusted=is_trusted, is_lenient=is_trusted)

    @cached_property
    def _writers(self) -> list[Writer]:
        """The ways to write a value. The second one keeps what pydantic's serializers would hide."""
        usage = self._usage
        first = Writer(usage != "item", True, usage in ("request", "event"), usage == "event")
        return [first] if usage == "response" else [first, replace(first, serializes=False)]

    @cached_property
    def _native(self) -> Callable[[bytes], T] | None:
        """msgspec's decoder, if it does all that the type needs."""
        if self.form.has(_needs_form) or (self._usage != "item" and self.form.has(_needs_form_in_message)):
            return None
        try:
            return msgspec.msgpack.Decoder(self.annotation).decode
        except TypeError:
            # A union of several dataclasses, for example.
            return None

    @cached_property
    def _pack(self) -> Callable[[Any], bytes]:
        # msgspec would write an extension type for a datetime.
        may_have_time = self.form.has(_may_be_time)
        if self._usage == "request":
            # The receiver has its own defaults. Journals have digests of requests, so these must not change.
            return pack_as_given if may_have_time else encode
        if may_have_time:
            return pack
        return (lambda value: encode(with_defaults(value))) if self.form.has(_has_class_default) else encode


def codec_of(annotation: Any, place: str) -> Codec[Any]:
    """Returns a shared codec, for types that handlers name while they run."""
    try:
        return _shared_codec(annotation, place)
    except TypeError:
        return Codec(annotation, place)


_shared_codec = lru_cache(maxsize=1024)(Codec[Any])


def _needs_form(form: Form) -> bool:
    if isinstance(form, Structure):
        return form.is_pydantic or form.has_code or any(field.has_pydantic_default for field in form.fields)
    if isinstance(form, Leaf):
        return form.adapter is not None
    return isinstance(form, Box | Checked) or (isinstance(form, Items) and form.cls is deque)


def _needs_form_in_message(form: Form) -> bool:
    if isinstance(form, Structure) and form.flavor == "struct":
        return form.tag is not None or form.cls.__struct_config__.array_like
    return is_union(form) or (isinstance(form, Structure) and form.flavor == "tuple")


def _has_class_default(form: Form) -> bool:
    if not isinstance(form, Structure) or form.flavor != "dataclass":
        return False
    return any(field.default is not msgspec.NODEFAULT for field in form.fields)


def _may_be_time(form: Form) -> bool:
    return isinstance(form, Leaf) and form.cls in (datetime, Any)
