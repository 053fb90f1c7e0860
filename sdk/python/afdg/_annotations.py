"""Reads annotations into forms."""

import collections
import collections.abc as abc
import dataclasses
import enum
import sys
import types
import typing
from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Any, ForwardRef, Literal, TypeVar, Union, get_args, get_origin, get_type_hints
from uuid import UUID

import msgspec

from . import _pydantic
from ._errors import DeclarationError
from ._forms import Box, Checked, Choice, Entries, Field, Fixed, Form, Items, Leaf, Structure

Variables = dict[Any, Any]

_LEAVES: dict[Any, tuple[str | None, str]] = {
    bool: ("bool", ""),
    int: ("int", ""),
    float: ("float", ""),
    str: ("string", ""),
    bytes: ("bytes", ""),
    bytearray: ("bytes", ""),
    memoryview: (None, ""),
    type(None): (None, ""),
    datetime: ("time", ""),
    Any: ("json", ""),
    UUID: ("string", "uuid"),
    Decimal: ("string", "decimal"),
    date: ("string", "date"),
    time: ("string", "time"),
    timedelta: ("string", "duration"),
}
_COLLECTIONS: dict[Any, type] = {
    **dict.fromkeys([list, abc.Sequence, abc.MutableSequence, abc.Collection], list),
    **dict.fromkeys([set, abc.Set, abc.MutableSet], set),
    frozenset: frozenset,
    collections.deque: collections.deque,
}
_MAPPINGS = (dict, abc.Mapping, abc.MutableMapping)
_QUALIFIERS = ("Final", "NotRequired", "ReadOnly", "Required")


def form_of(annotation: Any, place: str) -> Form:
    """Raises a `DeclarationError` for a type that can't be encoded."""
    return _Reader().form(annotation, place, {}, False)


def parameters_of(annotations: dict[str, tuple[Any, Any]], place: str, noun: str) -> Structure:
    """Returns the form of a dict that has a key for each annotation and default."""
    reader = _Reader()
    fields = [
        reader.field(name, annotation, f"{place}, {noun} '{name}'", {}, False, default=default)
        for name, (annotation, default) in annotations.items()
    ]
    return Structure(dict, dict, "dict", fields)


class _Reader:
    """`in_model` means that pydantic converts the value, so that all of its types are possible."""

    def __init__(self) -> None:
        self._known: dict[Any, Form] = {}

    def form(self, annotation: Any, place: str, variables: Variables, in_model: bool) -> Form:
        try:
            return self._form(_substituted(annotation, variables), place, in_model)
        except NameError as error:
            raise DeclarationError(f"{place}: {error}; define or import the type at the top level") from None

    def field(
        self,
        attribute: str,
        annotation: Any,
        place: str,
        variables: Variables,
        in_model: bool,
        **declared: Any,
    ) -> Field:
        default, factory = (declared.get("default", msgspec.NODEFAULT), declared.get("factory"))
        if has_pydantic_default := _pydantic.is_field(default):
            annotation, (default, factory) = (Annotated[annotation, default], _pydantic.default_of(default))
        required = declared.get("required", default is msgspec.NODEFAULT and factory is None)
        form = self.form(annotation, place, variables, in_model)
        default = msgspec.NODEFAULT if default is msgspec.UNSET else default
        name, doc = declared.get("name", attribute), _description(annotation)
        found = Field(attribute, name, form, required, default, factory, doc)
        found.has_pydantic_default = has_pydantic_default
        return found

    def _form(self, annotation: Any, place: str, in_model: bool) -> Form:
        annotation, metadata = _unwrapped(annotation)
        limits = [item for item in metadata if isinstance(item, msgspec.Meta)]
        form = self._plain(annotation, limits, place, in_model)
        if rules := [item for item in metadata if _pydantic.is_rule(item)]:
            checked = Annotated[annotation, *rules]
            if not in_model:
                _pydantic.check_supported(checked, place)
            return Checked(form, checked, _pydantic.has_serializer(checked))
        return form

    def _plain(self, annotation: Any, limits: list[Any], place: str, in_model: bool) -> Form:
        origin, arguments = get_origin(annotation) or annotation, get_args(annotation)

        def limited(cls: Any) -> Any:
            return Annotated[cls, *limits] if limits else cls

        def part(index: int) -> Form:
            return self._form(arguments[index] if arguments else Any, place, in_model)

        if origin in (Union, types.UnionType) or (origin is Literal and None in arguments and arguments[1:]):
            members = [Literal[value] for value in arguments] if origin is Literal else arguments
            return self._union(members, place, in_model)
        if origin is Literal:
            values = [value.value if isinstance(value, enum.Enum) else value for value in arguments]
            # Existing `.proto` files list the values in this order.
            return Leaf(annotation, None, _choice(sorted(values, key=str)), values=values)
        if hasattr(origin, "__value__"):
            return self._alias(annotation, place, in_model)
        if not isinstance(origin, type):
            return self._foreign(annotation, place, in_model)
        if origin in _LEAVES:
            return Leaf(limited(origin), origin, *_LEAVES[origin])
        if issubclass(origin, enum.Enum):
            values = [member.value for member in origin]
            return Leaf(origin, origin, _choice(values), values=values)
        if origin is tuple and arguments and arguments[-1] is not ...:
            return Fixed([part(index) for index in range(len(arguments))])
        if origin is tuple or origin in _COLLECTIONS:
            return Items(_COLLECTIONS.get(origin, tuple), part(0), limited(list) if limits else None)
        if origin in _MAPPINGS or (in_model and origin in (collections.OrderedDict, collections.defaultdict)):
            return Entries(part(0), part(1), limited(dict) if limits else None)
        if (content := _pydantic.secret_content(annotation)) is not None:
            return Box(origin, self._form(content, place, in_model), is_secret=True)
        return self._class(annotation, place, in_model) or self._foreign(annotation, place, in_model)

    def _union(self, annotations: abc.Iterable[Any], place: str, in_model: bool) -> Form:
        members, literals, is_nullable = [], [], False
        for annotation in annotations:
            if annotation in (type(None), Literal[None]):
                is_nullable = True
            elif get_origin(annotation) is Literal:
                is_nullable |= None in get_args(annotation)
                literals += [value for value in get_args(annotation) if value is not None]
            elif annotation is not msgspec.UnsetType:
                member = self._form(annotation, place, in_model)
                is_nullable |= isinstance(member, Choice) and member.is_nullable
                members += member.members if isinstance(member, Choice) else [member]
        if literals:
            members.insert(0, self._form(Literal[*literals], place, in_model))
        if anything := [member for member in members if isinstance(member, Leaf) and member.cls is Any]:
            return anything[0]
        return Choice(members, is_nullable) if is_nullable or len(members) > 1 else members[0]

    def _alias(self, annotation: Any, place: str, in_model: bool) -> Form:
        """Reads the alias of a `type` statement, which may refer to itself."""
        alias = get_origin(annotation) or annotation
        if alias.__name__ == "JsonValue" and alias.__module__.startswith("pydantic"):
            return self._form(Any, place, in_model)
        if (annotation, in_model) not in self._known:
            box = self._known[annotation, in_model] = Box(None)
            holder = types.SimpleNamespace(__annotations__={"value": alias.__value__})
            names = vars(sys.modules.get(alias.__module__, typing)) | {alias.__name__: alias}
            value = get_type_hints(holder, names, include_extras=True)["value"]
            variables = dict(zip(alias.__type_params__, get_args(annotation), strict=False))
            box.inner = self.form(value, place, variables, in_model)
            # The box is needed only within the alias itself.
            self._known[annotation, in_model] = box.inner
        return self._known[annotation, in_model]

    def _class(self, annotation: Any, place: str, in_model: bool) -> Form | None:
        cls = get_origin(annotation) or annotation
        if (flavor := _flavor(cls)) is None:
            return None
        in_model = in_model or flavor in ("model", "pydantic_dataclass")
        if (annotation, in_model) in self._known:
            return self._known[annotation, in_model]
        if flavor == "model" and (root := _pydantic.root_of(cls, place)) is not None:
            box = self._known[annotation, in_model] = Box(cls)
            box.inner = self.form(root, place, {}, True)
            return box
        form = self._known[annotation, in_model] = Structure(annotation, cls, flavor)
        variables = _variables(annotation)
        for attribute, hint, declared in _declared_fields(form, place):
            inner = f"{place}, field '{form.name}.{attribute}'"
            form.fields.append(self.field(attribute, hint, inner, variables, in_model, **declared))
        if form.is_pydantic:
            _pydantic.complete(form)
        else:
            form.has_code = hasattr(cls, "__post_init__") or hasattr(cls, "__attrs_post_init__")
        if flavor == "struct" and cls.__struct_config__.tag is not None:
            form.tag = (cls.__struct_config__.tag_field, cls.__struct_config__.tag)
        return form

    def _foreign(self, annotation: Any, place: str, in_model: bool) -> Form:
        if isinstance(annotation, ForwardRef | str):
            raise NameError(f"name {getattr(annotation, '__forward_arg__', annotation)!r} is not defined")
        if model := _pydantic.referred_model(annotation, (known for known, _ in self._known)):
            return self._form(model, place, in_model)
        if in_model or getattr(annotation, "__module__", "").startswith("pydantic"):
            return _pydantic.leaf_of(annotation)
        raise DeclarationError(
            f"{place}: the type {getattr(annotation, '__name__', annotation)} can't be encoded; use a "
            "dataclass, a msgspec Struct, a TypedDict, a pydantic model, or plain values and containers"
        )


def _unwrapped(annotation: Any) -> tuple[Any, list[Any]]:
    """Returns a type without `Annotated`, `NewType` and qualifiers, and the metadata of `Annotated`."""
    metadata: list[Any] = []
    while True:
        origin = get_origin(annotation)
        if origin is Annotated:
            annotation, *more = get_args(annotation)
            metadata[:0] = more
        elif getattr(origin, "_name", None) in _QUALIFIERS:
            annotation = get_args(annotation)[0]
        elif isinstance(annotation, TypeVar):
            constraints = annotation.__constraints__
            annotation = Union[*constraints] if constraints else annotation.__bound__ or Any
        elif hasattr(annotation, "__supertype__"):
            annotation = annotation.__supertype__
        elif annotation is object or annotation is typing.Final:
            return Any, metadata
        else:
            return (type(None) if annotation is None else annotation), metadata


def _substituted(annotation: Any, variables: Variables) -> Any:
    if isinstance(annotation, TypeVar):
        return variables.get(annotation, annotation)
    free = getattr(annotation, "__parameters__", ()) if variables and get_origin(annotation) else ()
    return annotation[*(variables.get(variable, variable) for variable in free)] if free else annotation


def _variables(annotation: Any) -> Variables:
    """Returns the arguments of a generic class and of its bases."""
    cls = get_origin(annotation) or annotation
    own = dict(zip(getattr(cls, "__parameters__", ()), get_args(annotation), strict=False))
    found: Variables = {}
    for base in getattr(cls, "__dict__", {}).get("__orig_bases__", getattr(cls, "__bases__", ())):
        if get_origin(base) is not typing.Generic:
            found |= _variables(_substituted(base, own))
    return found | own


def _flavor(cls: Any) -> Any:
    if _pydantic.is_model(cls):
        return "model"
    if hasattr(cls, "__dataclass_fields__"):
        return "pydantic_dataclass" if _pydantic.is_dataclass(cls) else "dataclass"
    if issubclass(cls, msgspec.Struct):
        return "struct"
    if issubclass(cls, dict) and hasattr(cls, "__required_keys__"):
        return "dict"
    if issubclass(cls, tuple) and hasattr(cls, "_fields"):
        return "tuple"
    return "attrs" if hasattr(cls, "__attrs_attrs__") else None


def _declared_fields(form: Structure, place: str) -> Iterator[tuple[str, Any, dict[str, Any]]]:
    """Returns the attribute and the annotation of each field, and the options of `_Reader.field`."""
    cls = form.cls
    if form.is_pydantic:
        yield from _pydantic.declared_fields(cls, place)
        return
    hints = get_type_hints(cls, include_extras=True)
    if form.flavor == "dict":
        # msgspec sorts these keys, and their order decides on the first numbers in a `.proto`.
        for name in sorted(hints):
            qualifier = getattr(get_origin(_without_annotated(hints[name])), "_name", None)
            required = qualifier == "Required" or (
                qualifier != "NotRequired" and name in cls.__required_keys__
            )
            yield name, hints[name], {"required": required}
    elif form.flavor == "tuple":
        for name in cls._fields:
            yield (name, hints.get(name, Any), {"default": cls._field_defaults.get(name, msgspec.NODEFAULT)})
    elif form.flavor == "struct":
        for own in msgspec.structs.fields(cls):
            factory = None if own.default_factory is msgspec.NODEFAULT else own.default_factory
            yield (
                own.name,
                hints[own.name],
                {"name": own.encode_name, "default": own.default, "factory": factory},
            )
    else:
        fields = [(name, hints.get(name, Any), options) for name, options in _defaults(cls)]
        # As in msgspec, the required fields come first.
        yield from sorted(fields, key=lambda field: bool(field[2]))


def _defaults(cls: Any) -> Iterator[tuple[str, dict[str, Any]]]:
    """Returns the default or the factory of each field of a dataclass or of a class of attrs."""
    if not dataclasses.is_dataclass(cls):
        for own in cls.__attrs_attrs__:
            if own.default is sys.modules["attr"].NOTHING:
                yield own.name, {}
            else:
                factory = getattr(own.default, "factory", None)
                yield (own.name, {"default": own.default} if factory is None else {"factory": factory})
        return
    for field in dataclasses.fields(cls):
        options = {"default": field.default, "factory": field.default_factory}
        yield (
            field.name,
            {name: value for name, value in options.items() if value is not dataclasses.MISSING},
        )


def _without_annotated(annotation: Any) -> Any:
    return get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation


def _description(annotation: Any) -> str:
    texts = (getattr(item, "description", None) for item in reversed(_unwrapped(annotation)[1]))
    return next((text for text in texts if isinstance(text, str)), "")


def _choice(values: list[Any]) -> Any:
    kinds = {str: {"enum": values}, int: "int", bool: "bool"}
    return next((kind for cls, kind in kinds.items() if all(type(value) is cls for value in values)), None)
