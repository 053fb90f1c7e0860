"""Describes Python's types as the messages of a worker's hello, from which the `.proto` is generated."""

import inspect
from collections.abc import Callable, Hashable, Iterable
from typing import Any, get_args

import msgspec
import msgspec.inspect as types

from . import _pydantic
from ._codec import fields_of
from ._errors import DeclarationError

Shape = dict[str, Any]

_PLAIN_KINDS: dict[type, str] = {
    types.BoolType: "bool",
    types.IntType: "int",
    types.FloatType: "float",
    types.StrType: "string",
    types.UUIDType: "string",
    types.DecimalType: "string",
    types.DateType: "string",
    types.TimeType: "string",
    types.TimeDeltaType: "string",
    types.BytesType: "bytes",
    types.ByteArrayType: "bytes",
    types.DateTimeType: "time",
    types.AnyType: "json",
}


class Shapes:
    """The messages of a hello, which refer to each other by position."""

    def __init__(self) -> None:
        self.messages: list[Shape] = []
        self._positions: dict[Hashable, int] = {}

    def add(self, key: Hashable, name: str | None, doc: str, fields: Callable[[], Iterable[Shape]]) -> int:
        """Returns the position of the message with this key, and adds the message if it is new."""
        if key not in self._positions:
            # The fields come last, because they may refer to this message.
            self._positions[key] = len(self.messages)
            message: Shape = {"name": name, "doc": doc}
            self.messages.append(message)
            message["fields"] = list(fields())
        return self._positions[key]

    def structure(self, info: Any, place: str) -> int:
        """Returns the position of a class's message."""
        cls, fields = info.cls, fields_of(info, place) or []
        if getattr(info, "array_like", False) or getattr(info, "tag", None) is not None:
            raise DeclarationError(f"{place}: a message can't be array_like or have a tag; remove the option")
        name = message_name(cls)
        described = (self.field(field, f"{place}, field '{name}.{field.name}'", doc) for field, doc in fields)
        return self.add(cls, name, doc_of(cls), lambda: described)

    def field(self, field: types.Field, place: str, doc: str = "") -> Shape:
        info, is_nullable = _without_none(field.type, place)
        kind = self._kind(info, place)
        default = _default(field, needs_value=is_nullable or _is_collection(info))
        if _is_collection(info):
            if is_nullable:
                raise DeclarationError(
                    f"{place}: a list or a dict can't be None, because protobuf can't tell that from an "
                    "empty one; remove '| None', and use an empty default"
                )
            if default is not msgspec.NODEFAULT and default:
                raise DeclarationError(
                    f"{place}: the default of a list or a dict must be empty, because protobuf can't tell "
                    "an empty one from an absent one"
                )
            absent = "zero"
        elif is_nullable:
            if default is not msgspec.NODEFAULT and default is not None:
                raise DeclarationError(
                    f"{place}: a field that can be None must have the default None or no default, because "
                    "protobuf can't tell None from an absent field"
                )
            absent = "null"
        else:
            absent = "zero" if field.required else "omit"
        return {"name": field.encode_name, "type": kind, "absent": absent, "doc": doc}

    def _kind(self, info: types.Type, place: str) -> Any:
        if kind := _PLAIN_KINDS.get(type(info)):
            return kind
        if isinstance(info, types.EnumType):
            return _choice([member.value for member in info.cls], place)
        if isinstance(info, types.LiteralType):
            return _choice(list(info.values), place)
        if isinstance(info, types.CollectionType):
            return {"list": self._item_kind(info.item_type, place)}
        if isinstance(info, types.DictType):
            return {"map": [self._key_kind(info.key_type, place), self._item_kind(info.value_type, place)]}
        if is_message(info):
            return {"message": self.structure(info, place)}
        if isinstance(info, types.CustomType) and (kind := _pydantic.kind_of(info.cls)):
            return kind
        name = getattr(getattr(info, "cls", None), "__name__", type(info).__name__.removesuffix("Type"))
        raise DeclarationError(
            f"{place}: the type {name} has no form in protobuf; use bool, int, float, str, bytes, datetime, "
            "an enum, a list, a dict, a dataclass or Any"
        )

    def _item_kind(self, info: types.Type, place: str) -> Any:
        info, is_nullable = _without_none(info, place)
        if _is_json(info):
            return "json"
        if is_nullable or _is_collection(info):
            raise DeclarationError(
                f"{place}: in protobuf, the items of a list or a dict can't be None, lists or dicts; wrap "
                "them in a dataclass"
            )
        return self._kind(info, place)

    def _key_kind(self, info: types.Type, place: str) -> str:
        kind = self._item_kind(info, place)
        if kind == "int":
            return "int"
        if kind in ("string", "json") or "enum" in kind:
            return "string"
        raise DeclarationError(f"{place}: the keys of a dict must be str or int")


def is_message(info: types.Type) -> bool:
    if isinstance(info, types.CustomType):
        return _pydantic.is_model(info.cls)
    return isinstance(info, types.StructType | types.DataclassType | types.TypedDictType)


def message_name(cls: Any) -> str:
    """Returns a class's own `__afdg_name__` or its name. `Page[Order]` is named `PageOrder`."""
    name = vars(cls).get("__afdg_name__") if isinstance(cls, type) else None
    if name is None:
        parts = (getattr(part, "__name__", "") for part in (cls, *get_args(cls)))
        return "".join(letter for part in parts for letter in part if letter.isalnum() or letter == "_")
    return str(name)


def doc_of(owner: Any) -> str:
    doc = owner.__doc__
    # A dataclass without a docstring gets its signature as one.
    if not isinstance(doc, str) or (isinstance(owner, type) and doc.startswith(f"{owner.__name__}(")):
        return ""
    return inspect.cleandoc(doc)


def _without_none(info: types.Type, place: str) -> tuple[types.Type, bool]:
    if isinstance(info, types.Metadata):
        return _without_none(info.type, place)
    if not isinstance(info, types.UnionType):
        return info, False
    others = [member for member in info.types if not isinstance(member, types.NoneType)]
    if len(others) != 1:
        raise DeclarationError(
            f"{place}: protobuf has no unions other than 'T | None'; use one optional field for each type"
        )
    return _without_none(others[0], place)[0], True


def _is_collection(info: types.Type) -> bool:
    return isinstance(info, types.CollectionType | types.DictType)


def _is_json(info: types.Type) -> bool:
    if isinstance(info, types.DictType):
        return isinstance(info.key_type, types.StrType | types.AnyType) and _is_json(info.value_type)
    if isinstance(info, types.CollectionType):
        return _is_json(info.item_type)
    return isinstance(info, types.AnyType)


def _default(field: types.Field, *, needs_value: bool) -> Any:
    if needs_value and field.default_factory is not msgspec.NODEFAULT:
        return field.default_factory()
    return msgspec.NODEFAULT if field.default is msgspec.UNSET else field.default


def _choice(values: list[Any], place: str) -> Any:
    if all(type(value) is str for value in values):
        return {"enum": values}
    if all(type(value) is int for value in values):
        return "int"
    raise DeclarationError(f"{place}: the values of an enum or a Literal must be all str or all int")
