"""Converts the plain data of a payload to a value, by its form.

pydantic converts its own classes with all that they contain, so that their validators get plain data.
"""

import contextlib
import copy
from dataclasses import dataclass, replace
from typing import Any

import msgspec

from . import _pydantic
from ._differences import is_same
from ._forms import Box, Checked, Choice, Entries, Fixed, Form, Items, Leaf, Structure, bare, is_union
from ._plain import Misfit, expected, misfit_at
from ._writing import MEMBER_KEY, UNSET_KEY, Writer

_ERRORS = (TypeError, ValueError, OverflowError, msgspec.MsgspecError)
_EXACT_TYPES = (bool, int, float, str, bytes)
_BINARY_TYPES = (bytes, bytearray)


@dataclass(frozen=True, slots=True)
class Reader:
    is_message: bool
    is_json: bool = False
    is_trusted: bool = False
    """The data was a valid value once, so a validator must not convert it again."""
    is_lenient: bool = False
    """The data may be older than the constraints in `Annotated` and in pydantic's dataclasses."""
    validates: bool = True
    visits_all: bool = False
    """The data may have keys that pydantic must not see."""

    def read(self, form: Form, data: Any) -> Any:
        match form:
            case Leaf():
                return self._leaf(form, data)
            case Structure() if form.is_pydantic and self.validates:
                return self._validated(form, data)
            case Structure():
                return self._structure(form, data)
            case Choice():
                return self._choice(form, data)
            case Items() | Fixed():
                return self._items(form, data)
            case Entries():
                return self._entries(form, data)
            case Box():
                return self._box(form, data)
            case _:
                assert isinstance(form, Checked)
                if self.is_trusted and self.validates and not self.is_lenient:
                    self._validate(form, data)
                is_checked = self.validates and not self.is_trusted
                return self._validate(form, data) if is_checked else self.read(form.inner, data)

    def prepared(self, form: Form, data: Any) -> Any:
        """Returns data for pydantic: with current names, and with values for members that it can't tell."""
        if not (self.visits_all or form.has(is_union)):
            return data
        match form, data:
            case Structure(), dict():
                forms = {field.name: field.form for field in form.fields}
                entries = ((name, item) for name, item in _renamed(form, data).items() if name != UNSET_KEY)
                return {name: self._prepared_at(name, forms.get(name), item) for name, item in entries}
            case Items(), list() | tuple():
                return [self._prepared_at(index, form.item, item) for index, item in enumerate(data)]
            case Fixed(), list() | tuple() if len(data) == len(form.items):
                return [self.prepared(*pair) for pair in zip(form.items, data, strict=True)]
            case Entries(), dict():
                return {key: self._prepared_at(key, form.value, item) for key, item in data.items()}
            case Choice(members=[only]), _:
                return self.prepared(only, data)
            case Choice(), dict() if self.is_message or MEMBER_KEY in data:
                member, content = self._named_member(form, data)
                # The model validates all but instances once more.
                is_instance = isinstance(own := bare(member), Structure) and own.flavor != "dict"
                is_leaf = isinstance(own, Leaf) and not isinstance(member, Box)
                if is_instance or (isinstance(member, Box) and member.cls is not None):
                    return self.read(member, content)
                return self.read(own, content) if is_leaf else self.prepared(member, content)
            case Choice(), dict() if (tagged := _tagged_member(form, data)) is not None:
                return self.prepared(tagged, data)
            case Box() | Checked(), _:
                return self.prepared(form.inner, data)
        return data

    def _prepared_at(self, step: object, form: Form | None, data: Any) -> Any:
        try:
            return data if form is None else self.prepared(form, data)
        except _ERRORS as error:
            raise misfit_at(step, error) from None

    def _part(self, step: object, form: Form, data: Any) -> Any:
        try:
            return self.read(form, data)
        except _ERRORS as error:
            raise misfit_at(step, error) from None

    def _leaf(self, form: Leaf, data: Any) -> Any:
        if form.annotation is Any or (form.annotation is type(data) and form.annotation in _EXACT_TYPES):
            return data
        if form.adapter is not None:
            with _as_misfit():
                return form.adapter.validate_python(data, strict=False)
        try:
            return msgspec.convert(data, form.annotation, builtin_types=() if self.is_json else _BINARY_TYPES)
        except TypeError:
            # msgspec lacks some literals of pydantic's models, such as the members of an enum.
            literals = zip(form.values or (), getattr(form.annotation, "__args__", ()), strict=False)
            for plain, value in literals:
                if plain == data:
                    return value
            raise Misfit(f"Invalid value {data!r}") from None

    def _items(self, form: Items | Fixed, data: Any) -> Any:
        if not isinstance(data, list | tuple):
            raise expected("array", data)
        if isinstance(form, Items):
            if form.limits is not None:
                msgspec.convert(data, form.limits)
            return form.cls(self._part(index, form.item, item) for index, item in enumerate(data))
        if len(data) != len(form.items):
            raise Misfit(f"Expected `array` of length {len(form.items)}, got {len(data)}")
        return tuple(
            self._part(index, *pair) for index, pair in enumerate(zip(form.items, data, strict=True))
        )

    def _entries(self, form: Entries, data: Any) -> dict[Any, Any]:
        if not isinstance(data, dict):
            raise expected("object", data)
        if form.limits is not None:
            msgspec.convert(data, form.limits)
        has_numbers = self.is_json and getattr(bare(form.key), "kind", None) == "int"
        keys = (self._part(key, form.key, int(key) if has_numbers else key) for key in data)
        return dict(zip(keys, (self._part(key, form.value, item) for key, item in data.items()), strict=True))

    def _box(self, form: Box, data: Any) -> Any:
        if form.cls is None or form.is_secret:
            content = self.read(form.inner, data)
            return content if form.cls is None else form.cls(content)
        if self.validates:
            return self._validated(form, data)
        return _pydantic.constructed(form.cls, {"root": self.read(form.inner, data)}, {"root"})

    def _validate(self, form: Structure | Box | Checked, data: Any) -> Any:
        reader = replace(self, visits_all=True) if form.has(_pydantic.has_ambiguous_alias) else self
        prepared = reader.prepared(form, data)
        with _as_misfit():
            # A validator may change its input.
            is_needed_again = self.is_trusted and form.has(_has_code)
            return _pydantic.validate(form, _copied(prepared) if is_needed_again else prepared)

    def _validated(self, form: Structure | Box, data: Any) -> Any:
        try:
            value = self._validate(form, data)
        except Misfit:
            if self.is_lenient and isinstance(form, Structure) and form.flavor == "pydantic_dataclass":
                return replace(self, validates=False).read(form, data)
            raise
        if self.is_trusted and form.has(_has_code) and not self._is_settled(form, value, data):
            # Data of an earlier shape can be read only through the validators.
            with contextlib.suppress(*_ERRORS):
                return replace(self, validates=False).read(form, data)
        return value

    def _is_settled(self, form: Structure | Box, value: Any, data: Any) -> bool:
        """Returns `False` if the validators would change their own result, as a conversion to cents does."""
        try:
            written = Writer(self.is_message, serializes=True).write(form, value)
            return is_same(written, data) or is_same(value, self._validate(form, written))
        except _ERRORS:
            return False

    def _structure(self, form: Structure, data: Any) -> Any:
        if isinstance(data, list | tuple) and form.flavor in ("tuple", "struct"):
            data = dict(zip(form.by_name, data[form.tag is not None :], strict=False))
        if not isinstance(data, dict):
            raise expected("object", data)
        data, values = _renamed(form, data), {}
        for field in form.fields:
            if field.name in data:
                values[field.attribute] = self._part(field.name, field.form, data[field.name])
            elif field.required:
                raise Misfit(f"Object missing required field `{field.name}`")
            elif field.has_pydantic_default:
                values[field.attribute] = copy.copy(field.initial())
        if form.flavor == "model":
            extra = {name: item for name, item in data.items() if name not in (*form.by_name, UNSET_KEY)}
            return _pydantic.constructed(form.cls, extra | values, set(values))
        value = _created(form, values, runs_code=self.validates or not form.is_pydantic)
        if self.is_trusted and form.has_code and not form.is_pydantic:
            changed = {name: getattr(value, name) for name in values}
            if not is_same(values, changed) and not is_same(value, _created(form, changed, runs_code=True)):
                force(value, values)
        return value

    def _choice(self, form: Choice, data: Any) -> Any:
        if data is None and form.is_nullable:
            return None
        if len(form.members) == 1:
            return self.read(form.members[0], data)
        if isinstance(data, dict) and (self.is_message or MEMBER_KEY in data):
            return self.read(*self._named_member(form, data))
        if isinstance(data, dict) and (tagged := _tagged_member(form, data)) is not None:
            return self.read(tagged, data)
        members = sorted(form.members, key=lambda member: _would_change(member, data))
        # Constraints may be what tells the members apart.
        for reader in [replace(self, is_lenient=False), self] if self.is_lenient else [self]:
            for member in members:
                with contextlib.suppress(*_ERRORS):
                    return reader.read(member, data)
        raise expected(" | ".join(reversed(form.by_name)), data)

    def _named_member(self, form: Choice, data: dict[str, Any]) -> tuple[Form, Any]:
        name, content = (
            next(iter(data.items()), (None, None)) if self.is_message else (data[MEMBER_KEY], data)
        )
        if (member := form.by_name.get(str(name))) is None:
            found = "none" if name is None else f"`{name}`"
            raise Misfit(f"Expected one of `{' | '.join(reversed(form.by_name))}`, got {found}")
        if self.is_message:
            return member, content
        if isinstance(own := bare(member), Structure) and own.flavor != "tuple":
            return member, {key: item for key, item in data.items() if key != MEMBER_KEY}
        return member, data.get("value")


def forget_unset(form: Form, value: Any, data: Any) -> None:
    """Removes the fields that a message lists as unset from `model_fields_set`."""
    if isinstance(form, Box) and form.cls is not None:
        value = getattr(value, "root", None)
    match form, data:
        case Structure(), dict():
            getattr(value, "__pydantic_fields_set__", set()).difference_update(data.get(UNSET_KEY, ()))
            for field in form.fields:
                item = (
                    value.get(field.name)
                    if isinstance(value, dict)
                    else getattr(value, field.attribute, None)
                )
                forget_unset(field.form, item, data.get(field.name))
        case Items(), list() if isinstance(value, list | tuple) and len(value) == len(data):
            for pair in zip(value, data, strict=True):
                forget_unset(form.item, *pair)
        case Entries(), dict() if isinstance(value, dict) and len(value) == len(data):
            for pair in zip(value.values(), data.values(), strict=True):
                forget_unset(form.value, *pair)
        case ((Choice(members=[inner]) | Box(inner=inner) | Checked(inner=inner)), _):
            forget_unset(inner, value, data)
        case Choice(), dict():
            for name in data.keys() & form.by_name.keys():
                forget_unset(form.by_name[name], value, data[name])


def force(value: Any, attributes: dict[str, Any]) -> Any:
    """Sets attributes, even those of a frozen class."""
    assign = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
    for name, item in attributes.items():
        assign(value, name, item)
    return value


def _created(form: Structure, values: dict[str, Any], *, runs_code: bool) -> Any:
    cls = form.cls
    if form.flavor == "dict":
        return values
    if form.flavor in ("struct", "tuple"):
        return cls(**values)
    # As msgspec does, because `__init__` may lack some fields.
    defaults = {field.attribute: field.initial() for field in form.fields if field.attribute not in values}
    defaults = {name: msgspec.UNSET if item is msgspec.NODEFAULT else item for name, item in defaults.items()}
    value = force(object.__new__(cls), defaults | values)
    for field in getattr(cls, "__attrs_attrs__", ()):
        if field.validator:
            field.validator(value, field, getattr(value, field.name))
    for name in ("__post_init__", "__attrs_post_init__"):
        if runs_code and hasattr(cls, name):
            getattr(value, name)()
    return value


def _renamed(form: Structure, data: dict[str, Any]) -> dict[str, Any]:
    for field in form.fields:
        if field.other_names and field.name not in data:
            old = next(
                (name for name in field.other_names if name in data and name not in form.by_name), None
            )
            data = {field.name if name == old else name: item for name, item in data.items()}
    return data


def _tagged_member(form: Choice, data: dict[str, Any]) -> Form | None:
    if form.own_tag is None:
        return None
    name, values = form.own_tag
    return next((one for one, own in zip(form.members, values, strict=True) if data.get(name) in own), None)


def _would_change(member: Form, data: Any) -> bool:
    """Returns `True` if a member would ignore some keys, or convert a number to another kind."""
    own = bare(member)
    if isinstance(own, Leaf) and type(data) in (bool, int, float):
        return bool(own.kind != type(data).__name__)
    return isinstance(own, Structure) and isinstance(data, dict) and not data.keys() <= own.by_name.keys()


def _has_code(form: Form) -> bool:
    return isinstance(form, Structure) and form.has_code or isinstance(form, Box | Checked)


def _copied(data: Any) -> Any:
    if type(data) is dict:
        return {key: _copied(item) for key, item in data.items()}
    return list(map(_copied, data)) if type(data) in (list, tuple) else data


class _as_misfit(contextlib.AbstractContextManager[None]):
    """Words pydantic's errors like the others."""

    def __exit__(self, cls: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, ValueError) and (problem := _pydantic.problem_of(error)):
            raise Misfit(problem[1], problem[0]) from None
