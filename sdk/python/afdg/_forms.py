"""The SDK's own description of an annotation, which covers dataclasses, msgspec and pydantic alike."""

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Literal, get_args

from msgspec import NODEFAULT

_NAMES = {"bool": "boolean", "int": "integer", "float": "number", "string": "text", "time": "timestamp"}


@dataclass(eq=False)
class Form:
    _answers: dict[object, bool] = field(default_factory=dict, init=False, repr=False)

    def parts(self) -> Iterable["Form"]:
        return ()

    def walk(self) -> Iterator["Form"]:
        """Returns this form and all within it, each once."""
        found, seen = [self], {self}
        for form in found:
            yield form
            found += [part for part in dict.fromkeys(form.parts()) if part not in seen]
            seen.update(form.parts())

    def has(self, test: Callable[["Form"], object]) -> bool:
        """Returns `True` if a form within this one passes the test. The answer is cached."""
        if test not in self._answers:
            self._answers[test] = any(map(test, self.walk()))
        return self._answers[test]


@dataclass(eq=False)
class Leaf(Form):
    annotation: Any
    cls: Any
    kind: Any
    """The kind in a hello, or `None` if protobuf has none."""
    format: str = ""
    values: list[Any] | None = None
    """Those of an enum or a `Literal`."""
    adapter: Any = None
    """Converts a type that msgspec does not know."""


@dataclass(eq=False)
class Items(Form):
    """A list, a set or a tuple of any length."""

    cls: type
    item: Form
    limits: Any = None
    """The annotation with which msgspec checks the length."""

    def parts(self) -> Iterable[Form]:
        return [self.item]


@dataclass(eq=False)
class Fixed(Form):
    """A tuple with a type for each position."""

    items: list[Form]

    def parts(self) -> Iterable[Form]:
        return self.items


@dataclass(eq=False)
class Entries(Form):
    key: Form
    value: Form
    limits: Any = None

    def parts(self) -> Iterable[Form]:
        return [self.key, self.value]


@dataclass(eq=False)
class Field:
    attribute: str
    name: str
    """The key in payloads."""
    form: Form
    required: bool
    default: Any = NODEFAULT
    factory: Callable[[], Any] | None = None
    doc: str = ""
    other_names: list[str] = field(default_factory=list)
    is_serialized: bool = False
    """pydantic leaves the field out, or writes it otherwise than it is."""
    has_pydantic_default: bool = False
    """A `Field(..)` stands for the default, although the class is not pydantic's."""

    def initial(self) -> Any:
        """Returns the default, or `NODEFAULT`."""
        return self.default if self.factory is None else self.factory()


@dataclass(eq=False)
class Structure(Form):
    annotation: Any
    cls: Any
    flavor: Literal["dataclass", "attrs", "struct", "dict", "tuple", "model", "pydantic_dataclass"]
    fields: list[Field] = field(default_factory=list)
    tag: tuple[str, Any] | None = None
    """The name and the value of a msgspec Struct's tag."""
    has_code: bool = False
    """Validators or `__post_init__` run when a value is created."""

    def parts(self) -> Iterable[Form]:
        return [field.form for field in self.fields]

    @property
    def is_pydantic(self) -> bool:
        return self.flavor in ("model", "pydantic_dataclass")

    @cached_property
    def by_name(self) -> dict[str, Field]:
        return {field.name: field for field in self.fields}

    @cached_property
    def name(self) -> str:
        """The class's own `__afdg_name__` or its name. `Page[Order]` is named `PageOrder`."""
        name = vars(self.cls).get("__afdg_name__") if self.annotation is self.cls else None
        if name is None:
            parts = (getattr(part, "__name__", "") for part in (self.annotation, *get_args(self.annotation)))
            return "".join(letter for part in parts for letter in part if letter.isalnum() or letter == "_")
        return str(name)


@dataclass(eq=False)
class Box(Form):
    """A type that is written as another one: a `RootModel`, a secret or an alias."""

    cls: Any
    """`None` for an alias."""
    inner: Form = field(default_factory=Form)
    is_secret: bool = False

    def parts(self) -> Iterable[Form]:
        return [self.inner]


@dataclass(eq=False)
class Checked(Form):
    """A type with pydantic's constraints or validators in `Annotated`."""

    inner: Form
    annotation: Any
    has_serializer: bool

    def parts(self) -> Iterable[Form]:
        return [self.inner]


@dataclass(eq=False)
class Choice(Form):
    """A union. With one member, it is `T | None`."""

    members: list[Form]
    is_nullable: bool

    def parts(self) -> Iterable[Form]:
        return self.members

    @cached_property
    def by_name(self) -> dict[str, Form]:
        """The members by the names of their fields in a oneof. Of two with one name, the first counts."""
        return {member_name(member): member for member in reversed(self.members)}

    @cached_property
    def own_tag(self) -> tuple[str, list[list[Any]]] | None:
        """The field by which the members tell themselves apart, with the values of each member."""
        tags = [_literals(member) for member in self.members]
        for name in tags[0]:
            values = [own.get(name, []) for own in tags]
            if all(values) and len({value for own in values for value in own}) == sum(map(len, values)):
                return name, values
        return None


def bare(form: Form) -> Form:
    """Returns the form that decides on how a value is written."""
    while isinstance(form, Box | Checked):
        form = form.inner
    return form


def without_none(form: Form) -> tuple[Form, bool]:
    """Returns the bare form of a value that is not `None`, and whether it may be `None`."""
    form = bare(form)
    if not isinstance(form, Choice):
        return form, False
    if len(form.members) > 1:
        return form, form.is_nullable
    inner, is_nullable = without_none(form.members[0])
    return inner, is_nullable or form.is_nullable


def is_union(form: Form) -> bool:
    return isinstance(form, Choice) and len(form.members) > 1


def member_name(form: Form) -> str:
    if isinstance(form, Box) and form.cls is not None and not form.is_secret:
        return _snake_case(re.sub(r"\W", "", form.cls.__name__))
    if isinstance(form, Box | Checked):
        return member_name(form.inner)
    if isinstance(form, Structure):
        return _snake_case(form.name.rpartition(".")[2])
    if not isinstance(form, Leaf):
        return "map" if isinstance(form, Entries) else "union" if isinstance(form, Choice) else "list"
    if form.values is not None:
        return "literal" if form.cls is None else _snake_case(form.cls.__name__)
    return form.format.replace("-", "_") or _NAMES.get(form.kind, str(form.kind))


def _literals(member: Form) -> dict[str, list[Any]]:
    structure = bare(member)
    if not isinstance(structure, Structure):
        return {}
    leaves = {field.name: bare(field.form) for field in structure.fields}
    found = {name: leaf.values for name, leaf in leaves.items() if isinstance(leaf, Leaf) and leaf.values}
    return found if structure.tag is None else {structure.tag[0]: [structure.tag[1]]}


def _snake_case(name: str) -> str:
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", name).lower()
