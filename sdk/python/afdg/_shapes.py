"""Describes Python's types as the messages of a worker's hello, from which the `.proto` is generated."""

import inspect
from collections.abc import Callable, Hashable, Iterable
from typing import Any

import msgspec

from ._errors import DeclarationError
from ._forms import (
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
    without_none,
)

Shape = dict[str, Any]


class Shapes:
    """The messages of a hello, which refer to each other by position."""

    def __init__(self) -> None:
        self.messages: list[Shape] = []
        self._positions: dict[Hashable, int] = {}

    def add(self, key: Hashable, fields: Callable[[], Iterable[Shape]], **message: Any) -> int:
        """Returns the position of the message with this key, and adds the message if it is new."""
        if key not in self._positions:
            # The fields come last, because they may refer to this message.
            self._positions[key] = len(self.messages)
            message = {"name": None, "doc": "", **message}
            self.messages.append(message)
            message["fields"] = list(fields())
        return self._positions[key]

    def structure(self, form: Structure, place: str) -> int:
        """Returns the position of a class's message."""
        places = (f"{place}, field '{form.name}.{field.attribute}'" for field in form.fields)
        is_model = form.flavor == "model"
        fields = (self.field(*pair, is_model) for pair in zip(form.fields, places, strict=True))
        return self.add(form.annotation, lambda: fields, name=form.name, doc=doc_of(form.annotation))

    def field(self, field: Field, place: str, tells_unset: bool = False) -> Shape:
        form, is_nullable = without_none(field.form)
        kind = self._wrapper(form, place) if is_nullable and _is_collection(form) else self._kind(form, place)
        is_collection = _is_collection(form) and not is_nullable
        may_be_blank = not field.required and (is_collection or is_nullable or kind == "json")
        default = field.initial() if may_be_blank else None
        # Protobuf has nothing for an empty list and for None. That matters if the default is something else.
        has_own_default = default is not msgspec.NODEFAULT and (
            bool(default) if is_collection else default is not None
        )
        is_tracked = has_own_default or default is msgspec.NODEFAULT or (tells_unset and not field.required)
        if is_nullable or (kind == "json" and is_tracked):
            absent = "null"
        else:
            absent = "zero" if field.required or is_collection else "omit"
        rules = {
            "required": field.required and not is_nullable,
            "tracked": is_tracked,
            # Stored events have nothing for an `Any` that was absent.
            "has_own_default": has_own_default or (kind == "json" and is_tracked),
            "format": _format(form),
            "other_names": field.other_names,
        }
        return {"name": field.name, "type": kind, "absent": absent, "doc": field.doc, "rules": rules}

    def _kind(self, form: Form, place: str) -> Any:
        match form:
            case Leaf(kind=None, values=list()):
                raise DeclarationError(
                    f"{place}: the values of an enum or a Literal must be all str or all int"
                )
            case Leaf(kind=kind) if kind is not None:
                return kind
            case Items():
                return {"list": self._item_kind(form.item, place)}
            case Entries():
                return {"map": [_key_kind(form.key, place), self._item_kind(form.value, place)]}
            case Structure():
                return {"message": self.structure(form, place)}
            case Choice():
                return {"message": self._union(form, place)}
        name = "tuple" if isinstance(form, Fixed) else getattr(getattr(form, "cls", None), "__name__", "")
        raise DeclarationError(
            f"{place}: the type {name} has no form in protobuf; use bool, int, float, str, bytes, datetime, "
            "an enum, a list, a dict, a dataclass, a NamedTuple or Any"
        )

    def _item_kind(self, item: Form, place: str) -> Any:
        form, is_nullable = without_none(item)
        if _is_json(form):
            return "json"
        if is_nullable:
            field = Field("value", "value", item, required=True)
            return {
                "message": self.add((item, None), lambda: [self.field(field, place)], json={"unwrap": True})
            }
        return self._wrapper(form, place) if _is_collection(form) else self._kind(form, place)

    def _wrapper(self, form: Form, place: str) -> Any:
        """Returns a message for a list or a dict, where protobuf can't have one itself."""

        def fields() -> list[Shape]:
            return [{"name": "value", "type": self._kind(form, place), "absent": "zero", "rules": rules}]

        rules = {"format": _format(form)}
        return {"message": self.add(form, fields, json={"unwrap": True})}

    def _union(self, form: Choice, place: str) -> int:
        names = list(map(member_name, form.members))
        if repeated := [name for name in names if names.count(name) > 1]:
            raise DeclarationError(
                f"{place}: two members of the union would both be named '{repeated[0]}'; rename one, or wrap "
                "it in a dataclass"
            )

        def fields() -> Iterable[Shape]:
            for name, member in zip(names, form.members, strict=True):
                own = without_none(member)[0]
                kind = self._wrapper(own, place) if _is_collection(own) else self._kind(own, place)
                yield {
                    "name": name,
                    "type": kind,
                    "absent": "omit",
                    "oneof": "kind",
                    "rules": {"format": _format(own)},
                }

        return self.add(form, fields, json=_json_of_union(form, names))


def stored_shapes(entities: dict[str, Form]) -> list[Shape]:
    """Describes where items have decimals and times, so that SQL compares them by value."""
    shapes: list[Shape] = [{"parts": []}]
    positions: dict[Form, int] = {}

    def parts(named: Iterable[tuple[str, Form]]) -> Iterable[tuple[str, int]]:
        for name, part in named:
            form = bare(part)
            if isinstance(form, Choice):
                yield from parts((name, member) for member in form.members)
            elif form.has(_stored_format):
                if form not in positions:
                    positions[form] = len(shapes)
                    shape: Shape = {"format": _stored_format(form)}
                    shapes.append(shape)
                    shape["parts"] = list(parts(_named_parts(form)))
                yield name, positions[form]

    shapes[0]["parts"] = list(parts(entities.items()))
    return shapes if positions else []


def doc_of(owner: Any) -> str:
    doc = owner.__doc__
    # A dataclass without a docstring gets its signature as one.
    if not isinstance(doc, str) or (isinstance(owner, type) and doc.startswith(f"{owner.__name__}(")):
        return ""
    return inspect.cleandoc(doc)


def _json_of_union(form: Choice, names: list[str]) -> Shape:
    """Classes are told apart by a field of their own, or else by an additional member with their name."""
    classes = [own for own in map(bare, form.members) if isinstance(own, Structure)]
    if len(classes) < len(names):
        return {"unwrap": True}
    if form.own_tag is not None:
        tag, values = form.own_tag
    else:
        tag = "_type" if any("type" in own.by_name for own in classes) else "type"
        values = [[own.name.rpartition(".")[2]] for own in classes]
    texts = ((value, name) for name, own in zip(names, values, strict=True) for value in own)
    cases = {value if isinstance(value, str) else str(value).lower(): name for value, name in texts}
    return {"tag": tag, "cases": cases}


def _key_kind(key: Form, place: str) -> str:
    kind = getattr(bare(key), "kind", None)
    if kind in ("string", "json") or isinstance(kind, dict):
        return "string"
    if kind != "int":
        raise DeclarationError(f"{place}: the keys of a dict must be str or int")
    return "int"


def _format(form: Form) -> str:
    item = bare(form.item if isinstance(form, Items) else form.value if isinstance(form, Entries) else form)
    return item.format if isinstance(item, Leaf) else ""


def _stored_format(form: Form) -> str:
    if not isinstance(form, Leaf):
        return ""
    return "time" if form.kind == "time" else "decimal" if form.format == "decimal" else ""


def _named_parts(form: Form) -> Iterable[tuple[str, Form]]:
    if isinstance(form, Structure) and form.flavor != "tuple":
        return [(field.name, field.form) for field in form.fields]
    if isinstance(form, Items | Entries):
        return [("*", form.item if isinstance(form, Items) else form.value)]
    return [(str(index), part) for index, part in enumerate(form.parts())]


def _is_collection(form: Form) -> bool:
    return isinstance(form, Items | Entries)


def _is_json(form: Form) -> bool:
    if isinstance(form, Entries):
        return getattr(form.key, "cls", None) in (str, Any) and _is_json(form.value)
    return _is_json(form.item) if isinstance(form, Items) else isinstance(form, Leaf) and form.kind == "json"
