"""The adapter for pydantic. It imports pydantic only if the program uses it."""

import sys
from collections.abc import Callable, Iterable, Iterator
from datetime import date, datetime
from typing import Annotated, Any, get_args, get_origin
from weakref import WeakKeyDictionary

import msgspec

from ._errors import DeclarationError
from ._forms import Box, Checked, Form, Leaf, Structure

_VALIDATORS = ("validators", "field_validators", "root_validators", "model_validators")
_ADAPTERS: WeakKeyDictionary[Form, Any] = WeakKeyDictionary()


def is_model(cls: object) -> bool:
    module = sys.modules.get("pydantic.main")
    return module is not None and isinstance(cls, type) and issubclass(cls, module.BaseModel)


def is_dataclass(cls: type) -> bool:
    return "__pydantic_fields__" in vars(cls)


def is_field(value: object) -> bool:
    """Returns `True` for the result of `pydantic.Field`."""
    module = sys.modules.get("pydantic.fields")
    return module is not None and isinstance(value, module.FieldInfo)


def is_secret(value: object) -> bool:
    return _is_own(type(value)) and hasattr(value, "get_secret_value")


def is_rule(item: object) -> bool:
    """Returns `True` for an item of `Annotated` that pydantic acts on."""
    cls = item if isinstance(item, type) else type(item)
    modules = (base.__module__.partition(".")[0] for base in cls.__mro__)
    is_known = any(module in ("pydantic", "annotated_types") for module in modules)
    return is_known or hasattr(item, "__get_pydantic_core_schema__")


def check_supported(annotation: Any, place: str) -> None:
    try:
        _new_adapter(annotation)
    except ImportError:
        raise DeclarationError(f"{place}: only pydantic can check this constraint; install it") from None
    except (TypeError, RuntimeError) as error:
        text = str(error).splitlines()[0]
        raise DeclarationError(f"{place}: {text}; use msgspec.Meta, or pydantic's own types") from None


def has_serializer(annotation: Any) -> bool:
    return _mentions(annotation, lambda item: type(item).__name__ in ("PlainSerializer", "WrapSerializer"))


def secret_content(annotation: Any) -> Any:
    """Returns the type within a secret, or `None` for another class."""
    cls = get_origin(annotation) or annotation
    if not (_is_own(cls) and hasattr(cls, "get_secret_value")):
        return None
    contents = (get_args(base) for base in (annotation, *getattr(cls, "__orig_bases__", ())))
    return next((arguments[0] for arguments in contents if arguments), Any)


def referred_model(annotation: Any, classes: Iterable[Any]) -> Any:
    """Returns the class that a generic model's reference to itself stands for, or `None`."""
    if type(annotation).__name__ != "PydanticRecursiveRef":
        return None
    schemas = ((cls, cls.__pydantic_core_schema__.get("schema", {})) for cls in classes if is_model(cls))
    return next((cls for cls, schema in schemas if schema.get("schema_ref") == annotation.type_ref), None)


def root_of(model: Any, place: str) -> Any:
    """Returns the type of a `RootModel`'s value, or `None` for another model."""
    return next(declared_fields(model, place))[1] if model.__pydantic_root_model__ else None


def declared_fields(cls: Any, place: str) -> Iterator[tuple[str, Any, dict[str, Any]]]:
    # An unknown name raises a `NameError`.
    if is_model(cls):
        cls.model_rebuild()
    elif not cls.__pydantic_complete__:
        sys.modules["pydantic.dataclasses"].rebuild_dataclass(cls)
    for name, info in cls.__pydantic_fields__.items():
        default, factory = default_of(info)
        yield (
            name,
            info.annotation,
            {"default": default, "factory": factory, "required": info.is_required()},
        )


def default_of(info: Any) -> tuple[Any, Callable[[], Any] | None]:
    """Returns the default and the factory of a field. A factory that needs other fields counts as neither."""
    if info.default_factory is not None:
        return (
            msgspec.NODEFAULT,
            None if info.default_factory_takes_validated_data else info.default_factory,
        )
    return msgspec.NODEFAULT if info.is_required() else info.default, None


def complete(form: Structure) -> None:
    """Adds what only pydantic's classes have."""
    decorators = form.cls.__pydantic_decorators__
    serialized = {name for own in decorators.field_serializers.values() for name in own.info.fields}
    has_init = getattr(form.cls, "__pydantic_custom_init__", False) or hasattr(form.cls, "__post_init__")
    form.has_code = has_init or any(getattr(decorators, kind) for kind in _VALIDATORS)
    for field in form.fields:
        info = form.cls.__pydantic_fields__[field.name]
        declared = info.annotation
        annotation = Annotated[declared, None, *info.metadata]  # type: ignore[valid-type]
        field.doc = info.description or ""
        field.other_names = [name for name, is_whole in _aliases(info) if is_whole and name != field.name]
        is_hidden = info.exclude or getattr(info, "exclude_if", None) or has_serializer(annotation)
        field.is_serialized = bool(
            is_hidden or decorators.model_serializers or serialized & {field.name, "*"}
        )
        form.has_code |= _mentions(annotation, lambda item: type(item).__name__.endswith("Validator"))


def has_ambiguous_alias(form: Form) -> bool:
    """Returns `True` if a field's alias is another field's name. Payloads have the names."""
    if not (isinstance(form, Structure) and form.is_pydantic):
        return False
    fields = form.cls.__pydantic_fields__
    return any(alias != name and alias in fields for name in fields for alias, _ in _aliases(fields[name]))


def leaf_of(annotation: Any) -> Leaf:
    """Returns the form of a type that only pydantic knows. It is a text if pydantic writes it as one."""
    name = getattr(annotation, "__name__", "") if _is_own(annotation) else ""
    try:
        own = _new_adapter(annotation)
        schema = own.json_schema(mode="serialization")
    except Exception:
        # A model may allow any class, and give it a serializer.
        return Leaf(annotation, annotation, None)
    if name.endswith("Datetime"):
        return Leaf(annotation, datetime, "time", adapter=own)
    kind = "string" if schema.get("type") == "string" else None
    cls = date if name.endswith("Date") else str if name == "EmailStr" else annotation
    return Leaf(annotation, cls, kind, schema.get("format", ""), adapter=own)


def validate(form: Structure | Box | Checked, data: object) -> Any:
    # Times arrive as text, which a strict model would refuse.
    options = {"strict": False, "by_name": True, "by_alias": not form.has(has_ambiguous_alias)}
    if not isinstance(form, Checked) and is_model(form.cls):
        return form.cls.model_validate(data, **options)
    return adapter(form).validate_python(data, **options)


def serialized(form: Structure | Box | Checked, value: Any) -> Any:
    """Returns the value after pydantic's serializers, with the Python names of the fields."""
    if is_model(type(value)) and not isinstance(form, Checked):
        return to_data(value)
    return adapter(form).dump_python(value, by_alias=False, round_trip=True, warnings=False)


def to_data(model: Any) -> Any:
    """Returns the fields under their Python names, so that an alias does not change what is stored."""
    return model.model_dump(by_alias=False, round_trip=True, warnings=False)


def constructed(cls: Any, fields: dict[str, Any], given: set[str]) -> Any:
    """Returns a model with these fields. No validator runs."""
    # Some libraries override `model_construct` to convert the fields.
    construct = sys.modules["pydantic.main"].BaseModel.model_construct.__func__
    model = construct(cls, given, **fields)
    vars(model).update({name: value for name, value in fields.items() if name in cls.__pydantic_fields__})
    return model


def problem_of(error: ValueError) -> tuple[list[Any], str] | None:
    """Returns the path and the text of a `ValidationError`, without the value, which may be secret."""
    if not _is_own(type(error)) or not hasattr(error, "errors"):
        return None
    first = error.errors(include_url=False, include_input=False)[0]
    return list(first["loc"]), first["msg"]


def adapter(form: Structure | Box | Checked) -> Any:
    if form not in _ADAPTERS:
        _ADAPTERS[form] = _new_adapter(form.cls if isinstance(form, Box) else form.annotation)
    return _ADAPTERS[form]


def _new_adapter(annotation: Any) -> Any:
    from pydantic import TypeAdapter

    return TypeAdapter(annotation)


def _is_own(cls: Any) -> bool:
    return any(base.__module__.startswith("pydantic") for base in getattr(cls, "__mro__", ()))


def _aliases(info: Any) -> Iterator[tuple[str, bool]]:
    """Returns the first step of each alias, and whether that is its only one."""
    alias = info.validation_alias
    for choice in getattr(alias, "choices", [] if alias is None else [alias]):
        path = getattr(choice, "path", [choice])
        yield path[0], len(path) == 1


def _mentions(annotation: Any, test: Callable[[Any], bool]) -> bool:
    return test(annotation) or any(_mentions(argument, test) for argument in get_args(annotation))
