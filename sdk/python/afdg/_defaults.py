"""Makes msgspec write all fields of a dataclass.

msgspec writes only what an instance has in its `__dict__`. A default stays in the class if the field has
`init=False`, or if msgspec has decoded the instance from data without that field.
"""

import copy
import dataclasses
from collections import deque
from functools import lru_cache
from typing import Any

import msgspec

PLAIN_TYPES = frozenset([type(None), bool, int, float, str, bytes])


def with_defaults(value: Any) -> Any:
    """Returns a value for msgspec's encoders, in which dataclasses have become dicts. Changes nothing."""
    cls: type = type(value)
    if cls in PLAIN_TYPES:
        return value
    if (names := _dataclass_fields(cls)) is not None:
        items = ((name, getattr(value, name, msgspec.UNSET)) for name in names)
        return {name: with_defaults(item) for name, item in items if item is not msgspec.UNSET}
    if isinstance(value, dict):
        return {key: with_defaults(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset | deque):
        return [with_defaults(item) for item in value]
    if isinstance(value, msgspec.Struct):
        value = copy.copy(value)
        for name in value.__struct_fields__:
            msgspec.structs.force_setattr(value, name, with_defaults(getattr(value, name)))
    elif attributes := getattr(cls, "__attrs_attrs__", None):
        value = copy.copy(value)
        for name in (attribute.name for attribute in attributes if hasattr(value, attribute.name)):
            object.__setattr__(value, name, with_defaults(getattr(value, name)))
    return value


@lru_cache(maxsize=1024)
def _dataclass_fields(cls: type) -> tuple[str, ...] | None:
    return tuple(field.name for field in dataclasses.fields(cls)) if dataclasses.is_dataclass(cls) else None
