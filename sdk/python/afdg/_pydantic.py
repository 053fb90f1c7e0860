"""The adapter for pydantic's models. It imports pydantic only if the program has done so."""

import sys
from typing import Any

import msgspec.inspect


def is_model(cls: object) -> bool:
    module = sys.modules.get("pydantic.main")
    return module is not None and isinstance(cls, type) and issubclass(cls, module.BaseModel)


def fields(model: Any) -> list[tuple[msgspec.inspect.Field, str]]:
    """Returns the fields of a model, each with its description."""
    model.model_rebuild()
    found = []
    for name, info in model.model_fields.items():
        has_value = not info.is_required() and info.default_factory is None
        field = msgspec.inspect.Field(
            name=name,
            encode_name=name,
            type=msgspec.inspect.type_info(_plain(info.annotation)),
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


def is_text(cls: type) -> bool:
    """Returns `True` for pydantic's URLs and addresses, which are stored as text."""
    return cls.__module__ == "pydantic.networks"


def _plain(annotation: Any) -> Any:
    from datetime import datetime

    from pydantic import AwareDatetime

    return datetime if annotation is AwareDatetime else annotation
