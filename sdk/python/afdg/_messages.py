"""The ways in which Python's values become whole messages: requests, responses, records and events."""

import re
import types as builtin_types
from collections.abc import Iterator
from typing import Any, NotRequired, TypedDict, Union, get_args, get_origin, is_typeddict

import msgspec
import msgspec.inspect as types

from ._codec import Codec, type_info
from ._errors import DeclarationError
from ._shapes import Shape, Shapes, is_message, message_name


class Message:
    """A message that is one of the author's classes."""

    def __init__(self, annotation: Any, place: str) -> None:
        self.place = place
        self.codec = Codec[Any](annotation, place)
        self.classes: tuple[type, ...] = (annotation,)

    def encode(self, value: Any) -> bytes:
        return self.codec.encode(value)

    def decode(self, payload: bytes) -> Any:
        return self.codec.decode(payload)

    def describe(self, shapes: Shapes) -> int:
        return shapes.structure(type_info(self.codec.annotation, self.place), self.place)


class Fields(Message):
    """A message without a class, whose value is a dict. `fields` has each annotation and default."""

    def __init__(self, fields: dict[str, tuple[Any, Any]], place: str, noun: str = "parameter") -> None:
        self._fields = [
            (_field(name, annotation, default, f"{place}, {noun} '{name}'"), f"{place}, {noun} '{name}'")
            for name, (annotation, default) in fields.items()
        ]
        optional: Any = NotRequired
        annotations = {
            name: annotation if default is msgspec.NODEFAULT else optional[annotation]
            for name, (annotation, default) in fields.items()
        }
        typed_dict: Any = TypedDict
        super().__init__(typed_dict("Fields", annotations), place)

    def describe(self, shapes: Shapes) -> int:
        return shapes.add(self, None, "", lambda: self._described(shapes))

    def _described(self, shapes: Shapes) -> Iterator[Shape]:
        for field, place in self._fields:
            schema = getattr(field.type, "extra_json_schema", None) or {}
            yield shapes.field(field, place, schema.get("description", ""))


class Empty(Fields):
    """The response of a method that returns `None`."""

    def __init__(self, place: str) -> None:
        super().__init__({}, place)

    def encode(self, value: Any) -> bytes:
        if value is not None:
            raise TypeError(f"Expected `None`, got `{type(value).__name__}`")
        return b"\x80"

    def decode(self, payload: bytes) -> None:
        return None


class Wrapped(Fields):
    """A response that is no structure, in the field `value`."""

    def __init__(self, annotation: Any, place: str) -> None:
        super().__init__({"value": (annotation, msgspec.NODEFAULT)}, place, "field")

    def encode(self, value: Any) -> bytes:
        return self.codec.encode({"value": value})

    def decode(self, payload: bytes) -> Any:
        return self.codec.decode(payload)["value"]


class OneOf(Fields):
    """A union of classes, as a message with one field for each."""

    def __init__(self, classes: tuple[type, ...], name: str, place: str) -> None:
        self._names = {cls: _snake_case(message_name(cls).rpartition(".")[2]) for cls in classes}
        if len(set(self._names.values())) < len(classes):
            raise DeclarationError(f"{place}: two classes of the union have the same name; rename one")
        super().__init__({name: (cls | None, None) for cls, name in self._names.items()}, place, "field")
        self.classes = classes
        self._name = name

    def encode(self, value: Any) -> bytes:
        name = next((self._names[cls] for cls in type(value).__mro__ if cls in self._names), None)
        if name is None:
            expected = " | ".join(cls.__name__ for cls in self.classes)
            raise TypeError(f"Expected `{expected}`, got `{type(value).__name__}`")
        return self.codec.encode({name: value})

    def decode(self, payload: bytes) -> Any:
        """Returns `None` for a class that only a newer version has."""
        return next((value for value in self.codec.decode(payload).values() if value is not None), None)

    def describe(self, shapes: Shapes) -> int:
        fields = ({**field, "oneof": "kind"} for field in self._described(shapes))
        return shapes.add((self._name, frozenset(self.classes)), self._name, "", lambda: fields)


def response_message(annotation: Any, place: str) -> Message:
    info = type_info(annotation, place)
    if isinstance(info, types.NoneType):
        return Empty(place)
    return Message(annotation, place) if is_message(info) else Wrapped(annotation, place)


def classes_of(annotation: Any, place: str) -> tuple[type, ...]:
    """Returns the members of a union of message classes, or the one class."""
    # The alias of a `type` statement.
    annotation = getattr(annotation, "__value__", annotation)
    is_union = get_origin(annotation) in (Union, builtin_types.UnionType)
    classes = get_args(annotation) if is_union else (annotation,)
    for cls in classes:
        if not is_message(type_info(cls, place)) or (is_union and is_typeddict(cls)):
            raise DeclarationError(
                f"{place}: {getattr(cls, '__name__', cls)} can't be an event or a record; use a dataclass, "
                "a msgspec Struct or a pydantic model"
            )
    return classes


def _field(name: str, annotation: Any, default: Any, place: str) -> types.Field:
    is_required = default is msgspec.NODEFAULT
    return types.Field(name, name, type_info(annotation, place), required=is_required, default=default)


def _snake_case(name: str) -> str:
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", name).lower()
