"""Converts a value to the plain data of a payload, by its form."""

import enum
from collections.abc import Collection, Mapping
from dataclasses import dataclass, fields
from datetime import date, datetime
from typing import Any

import msgspec

from . import _pydantic
from ._forms import (
    Box,
    Checked,
    Choice,
    Entries,
    Field,
    Fixed,
    Form,
    Items,
    Leaf,
    Structure,
    bare,
    member_name,
)
from ._plain import PLAIN_TYPES, Misfit, expected, misfit_at, to_data

UNSET_KEY = "$unset"
"""In a message, lists the fields that are not in a model's `model_fields_set`."""
MEMBER_KEY = "_type"
"""In an item, names the member of a union."""

_ERRORS = (TypeError, ValueError, OverflowError)
_ABSENT: Any = msgspec.UNSET


@dataclass(frozen=True, slots=True)
class Writer:
    is_message: bool
    """The node converts the data to protobuf, so a union is a oneof. Otherwise, it is stored as it is."""
    serializes: bool
    """pydantic's serializers and exclusions apply. Without them, an item names each member of a union."""
    tells_unset: bool = False
    refuses_subclasses: bool = False

    def write(self, form: Form, value: Any) -> Any:
        match form:
            case Leaf():
                return self._leaf(form, value)
            case Structure():
                return self._structure(form, value)
            case Choice():
                return self._choice(form, value)
            case Items() | Fixed():
                return self._items(form, value)
            case Entries():
                if not isinstance(value, Mapping):
                    raise expected("dict", value)
                pairs = value.items()
                return {self.write(form.key, key): self._part(key, form.value, item) for key, item in pairs}
            case Box():
                return self.write(form.inner, self._content(form, value))
            case _:
                assert isinstance(form, Checked)
                is_serialized = self.is_message and self.serializes and form.has_serializer
                return self.write(form.inner, _pydantic.serialized(form, value) if is_serialized else value)

    def _part(self, step: object, form: Form, value: Any) -> Any:
        try:
            return self.write(form, value)
        except _ERRORS as error:
            raise misfit_at(step, error) from None

    def _leaf(self, form: Leaf, value: Any) -> Any:
        if type(value) in PLAIN_TYPES:
            return value
        if form.adapter is not None and form.kind == "string":
            return form.adapter.dump_python(value, mode="json", warnings=False)
        return to_data(value)

    def _items(self, form: Items | Fixed, value: Any) -> list[Any]:
        if type(value).__module__ == "numpy":
            value = value.tolist()
        if not isinstance(value, Collection) or isinstance(value, str | bytes | Mapping):
            raise expected("list", value)
        if isinstance(form, Fixed) and len(form.items) != len(value):
            raise Misfit(f"Expected a tuple of {len(form.items)} items, got {len(value)}")
        forms = form.items if isinstance(form, Fixed) else [form.item] * len(value)
        return [self._part(index, *pair) for index, pair in enumerate(zip(forms, value, strict=True))]

    def _content(self, form: Box, value: Any) -> Any:
        if form.is_secret:
            return value.get_secret_value() if _pydantic.is_secret(value) else value
        if form.cls is None or not isinstance(value, form.cls):
            return value
        decorators = form.cls.__pydantic_decorators__
        has_serializer = decorators.field_serializers or decorators.model_serializers
        return _pydantic.serialized(form, value) if self.serializes and has_serializer else value.root

    def _structure(self, form: Structure, value: Any) -> Any:
        is_own = form.is_pydantic and isinstance(value, form.cls)
        if is_own and self.serializes and not self.is_message:
            return to_data(_pydantic.serialized(form, value), reveals_secrets=True)
        values = self._values(form, value)
        if is_own and self.serializes and any(field.is_serialized for field in form.fields):
            public = _pydantic.serialized(form, value)
            if not isinstance(public, dict):
                raise Misfit(f"the serializer of {form.name} must return a dict")
            values |= {
                field.name: public.get(field.name, _ABSENT) for field in form.fields if field.is_serialized
            }
        data = {} if self.is_message or form.tag is None else dict([form.tag])
        given = value.model_fields_set if self.tells_unset and is_own and form.flavor == "model" else None
        for field in form.fields:
            if (item := values.pop(field.name)) is _ABSENT:
                continue
            if given is not None and field.name not in given and not field.required:
                if _is_blank_default(field, item):
                    continue
                data.setdefault(UNSET_KEY, []).append(field.name)
            data[field.name] = self._part(field.name, field.form, item)
        if values and self.is_message:
            raise Misfit(f"a message can't keep the undeclared field {next(iter(values))!r}; declare it")
        if form.flavor == "tuple" and not self.is_message:
            return list(data.values())
        return data | to_data(values) if values else data

    def _values(self, form: Structure, value: Any) -> dict[str, Any]:
        """Returns an entry for each field, followed by those that the class does not declare."""
        if isinstance(value, Mapping):
            return {field.name: _ABSENT for field in form.fields} | dict(value)
        if form.flavor == "tuple" and isinstance(value, tuple | list):
            return {field.name: _ABSENT for field in form.fields} | dict(
                zip(form.by_name, value, strict=False)
            )
        if type(value) is not form.cls:
            own = attributes_of(value)
            if own is None:
                raise expected(form.name, value)
            more = [name for name in own if all(field.attribute != name for field in form.fields)]
            if more and self.refuses_subclasses:
                raise Misfit(f"a {type(value).__name__} would lose its field '{more[0]}' as a {form.name}")
        values = {field.name: getattr(value, field.attribute, _ABSENT) for field in form.fields}
        return (
            values | (getattr(value, "__pydantic_extra__", None) or {}) if form.flavor == "model" else values
        )

    def _choice(self, form: Choice, value: Any) -> Any:
        if value is None and form.is_nullable:
            return None
        if len(form.members) == 1:
            return self.write(form.members[0], value)
        if (member := member_for(form, value)) is None:
            raise expected(" | ".join(map(member_name, form.members)), value)
        name, data = member_name(member), self.write(member, value)
        if self.is_message:
            return {name: data}
        is_inline = isinstance(bare(member), Structure) and isinstance(data, dict)
        if is_inline and form.own_tag is None:
            return data | {MEMBER_KEY: name}
        return data if self.serializes or is_inline else {MEMBER_KEY: name, "value": data}


def member_for(form: Choice, value: Any) -> Form | None:
    """Returns the member that fits a value best, and the first one among equals."""
    best = max(form.members, key=lambda member: closeness(member, value))
    return best if closeness(best, value) else None


def closeness(form: Form, value: Any) -> float:
    """Returns 0 if a value is not of the form's class, 1 if it can stand for one, and up to 3 if it is."""
    match form:
        case Leaf(values=list(values), cls=None):
            plain = value.value if isinstance(value, enum.Enum) else value
            return 3 * any(type(own) is type(plain) and own == plain for own in values)
        case Leaf(cls=cls) if cls is Any:
            return 1
        case Leaf(cls=cls):
            # These subclasses are other kinds of values.
            if (cls is int and isinstance(value, bool)) or (cls is date and isinstance(value, datetime)):
                return cls is int
            is_convertible = (cls is float and isinstance(value, int)) or value in (form.values or ())
            return _closeness_to(cls, value) or is_convertible
        case Structure(flavor="dict") if isinstance(value, dict):
            return _closeness_of_keys(form, value)
        case Structure():
            is_dict = isinstance(value, dict)
            return _closeness_of_keys(form, value) / 3 if is_dict else _closeness_to(form.cls, value)
        case Items() | Fixed():
            cls = form.cls if isinstance(form, Items) else tuple
            return 2 if isinstance(value, cls) else isinstance(value, list | tuple | set | frozenset)
        case Entries():
            return 2 * isinstance(value, Mapping)
        case Choice():
            return (
                3
                if value is None and form.is_nullable
                else max(closeness(one, value) for one in form.members)
            )
        case Box(cls=cls) if cls is not None:
            return _closeness_to(cls, value) or min(1, closeness(form.inner, value))
        case _:
            assert isinstance(form, Box | Checked)
            return closeness(form.inner, value)


def attributes_of(value: Any) -> list[str] | None:
    """Returns the names of a structure's fields, or `None` for another value."""
    cls = type(value)
    if _pydantic.is_model(cls):
        return [*cls.__pydantic_fields__, *(value.__pydantic_extra__ or ())]
    if hasattr(cls, "__dataclass_fields__"):
        return [field.name for field in fields(value)]
    if hasattr(cls, "__attrs_attrs__"):
        return [field.name for field in cls.__attrs_attrs__]
    return list(value.__struct_fields__) if isinstance(value, msgspec.Struct) else None


def _closeness_to(cls: Any, value: Any) -> float:
    """A nearer base class fits better."""
    bases = type(value).__mro__
    return 2 + 1 / (1 + bases.index(cls)) if cls in bases else 0


def _closeness_of_keys(form: Structure, value: dict[Any, Any]) -> float:
    def fits(field: Field) -> bool:
        return closeness(field.form, value[field.name]) > 0 if field.name in value else not field.required

    return 3 * (value.keys() <= form.by_name.keys() and all(map(fits, form.fields)))


def _is_blank_default(field: Field, value: Any) -> bool:
    """Returns `True` if protobuf has nothing for the value, and the reader's default is the same."""
    is_empty = isinstance(bare(field.form), Items | Entries) and isinstance(value, Collection) and not value
    return (value is None or is_empty) and bool(field.initial() == value)
