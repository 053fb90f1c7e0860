"""The ways in which Python's values become whole messages: requests, responses, records and events."""

import types
from collections.abc import Iterator
from typing import Annotated, Any, NotRequired, TypedDict, Union, get_args, get_origin

import msgspec

from ._annotations import form_of, parameters_of
from ._codec import Codec, Usage
from ._errors import DeclarationError
from ._forms import Form, Leaf, Structure, member_name
from ._shapes import Shape, Shapes


class Message:
    """A message that is one of the author's classes."""

    def __init__(self, annotation: Any, place: str, usage: Usage, form: Form | None = None) -> None:
        self.place = place
        self.codec = Codec[Any](annotation, place, usage, form)
        self.classes: tuple[type, ...] = (annotation,)

    def encode(self, value: Any) -> bytes:
        return self.codec.encode(value)

    def decode(self, payload: bytes) -> Any:
        return self.codec.decode(payload)

    def describe(self, shapes: Shapes) -> int:
        assert isinstance(self.codec.form, Structure)
        return shapes.structure(self.codec.form, self.place)


class Fields(Message):
    """A message without a class, whose value is a dict. `fields` has each annotation and default."""

    def __init__(
        self, fields: dict[str, tuple[Any, Any]], place: str, usage: Usage, noun: str = "parameter"
    ) -> None:
        self.form = parameters_of(fields, place, noun)
        self._noun = noun
        optional: Any = NotRequired
        annotations = {
            name: annotation if default is msgspec.NODEFAULT else optional[annotation]
            for name, (annotation, default) in fields.items()
        }
        typed_dict: Any = TypedDict
        super().__init__(typed_dict("Fields", annotations), place, usage, self.form)

    def describe(self, shapes: Shapes) -> int:
        return shapes.add(self, lambda: self._described(shapes))

    def _described(self, shapes: Shapes) -> Iterator[Shape]:
        for field in self.form.fields:
            yield shapes.field(field, f"{self.place}, {self._noun} '{field.name}'")


class Empty(Fields):
    """The response of a method that returns `None`."""

    def __init__(self, place: str) -> None:
        super().__init__({}, place, "response")

    def encode(self, value: Any) -> bytes:
        if value is not None:
            raise TypeError(f"Expected `None`, got `{type(value).__name__}`")
        return b"\x80"

    def decode(self, payload: bytes) -> None:
        return None


class Wrapped(Fields):
    """A response that is no structure, in the field `value`."""

    def __init__(self, annotation: Any, place: str) -> None:
        super().__init__({"value": (annotation, msgspec.NODEFAULT)}, place, "response", "field")

    def encode(self, value: Any) -> bytes:
        return self.codec.encode({"value": value})

    def decode(self, payload: bytes) -> Any:
        return self.codec.decode(payload)["value"]


class OneOf(Fields):
    """A union of classes, as a message with one field for each."""

    def __init__(self, classes: tuple[type, ...], name: str, place: str, usage: Usage) -> None:
        self._names = {cls: member_name(form_of(cls, place)) for cls in classes}
        if len(set(self._names.values())) < len(classes):
            raise DeclarationError(f"{place}: two classes of the union have the same name; rename one")
        super().__init__(
            {name: (cls | None, None) for cls, name in self._names.items()}, place, usage, "field"
        )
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
        return shapes.add((self._name, frozenset(self.classes)), lambda: fields, name=self._name)


def response_message(annotation: Any, place: str) -> Message:
    form = form_of(annotation, place)
    if isinstance(form, Leaf) and form.cls is type(None):
        return Empty(place)
    # `Annotated[Model, ..]` has always been a response with the field `value`.
    is_message = isinstance(form, Structure) and get_origin(annotation) is not Annotated
    return Message(annotation, place, "response", form) if is_message else Wrapped(annotation, place)


def classes_of(annotation: Any, place: str) -> tuple[type, ...]:
    """Returns the members of a union of message classes, or the one class."""
    # The alias of a `type` statement.
    annotation = getattr(annotation, "__value__", annotation)
    annotation = get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation
    is_union = get_origin(annotation) in (Union, types.UnionType)
    classes = get_args(annotation) if is_union else (annotation,)
    for cls in classes:
        form = form_of(cls, place)
        if not isinstance(form, Structure) or (is_union and form.flavor == "dict"):
            raise DeclarationError(
                f"{place}: {getattr(cls, '__name__', cls)} can't be an event or a record; use a dataclass, "
                "a msgspec Struct or a pydantic model"
            )
    return classes
