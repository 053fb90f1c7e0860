"""The adapter for pydantic's models. It imports pydantic only if the program has done so."""

import sys
from collections.abc import Callable
from typing import Any

import msgspec.inspect


def is_model(cls: object) -> bool:
    module = sys.modules.get("pydantic.main")
    return module is not None and isinstance(cls, type) and issubclass(cls, module.BaseModel)


def fields(
    model: Any, type_of: Callable[[Any, str], msgspec.inspect.Type]
) -> list[tuple[msgspec.inspect.Field, str]]:
    """Returns the fields of a model, each with its description. `type_of` gets an annotation and a name."""
    model.model_rebuild()
    found = []
    for name, info in model.model_fields.items():
        has_value = not info.is_required() and info.default_factory is None
        field = msgspec.inspect.Field(
            name=name,
            encode_name=name,
            type=type_of(info.annotation, name),
            required=info.is_required(),
            default=info.default if has_value else msgspec.NODEFAULT,
            default_factory=info.default_factory or msgspec.NODEFAULT,
        )
        found.append((field, info.description or ""))
    return found


def to_data(model: Any) -> Any:
    """Returns the fields under their Python names, so that an alias does not change what is stored."""
    return model.model_dump(by_alias=False, round_trip=True, warnings=False)


def from_data(model: Any, data: object) -> Any:
    # Times arrive as text, which a strict model would refuse.
    return model.model_validate(data, strict=False, by_alias=False, by_name=True)


def kind_of(cls: type) -> str | None:
    """Returns the kind of pydantic's own types for URLs, addresses and times."""
    if cls.__module__ == "pydantic.types" and cls.__name__.endswith("Datetime"):
        return "time"
    return "string" if cls.__module__ == "pydantic.networks" else None
