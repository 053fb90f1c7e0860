"""Compares a value with what a reader gets for it."""

import contextlib
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from . import _pydantic
from ._plain import PLAIN_TYPES, Misfit
from ._writing import attributes_of

_SEQUENCES = (list, tuple, deque)
_SETS = (set, frozenset)


@dataclass(frozen=True)
class Difference:
    path: tuple[Any, ...]
    classes: tuple[type, type] | None = None
    """The class of the value and the one that is read, if that is the difference."""

    def misfit(self) -> Misfit:
        if self.classes is None:
            text = "a validator or `__post_init__` would convert the value again whenever it is read"
            advice = "let it leave a converted value alone, or convert in the handler"
        else:
            text = "a {} would be read as a {}".format(*(cls.__name__ for cls in self.classes))
            advice = "declare its type, or a union that has it"
        return Misfit(f"{text}; {advice}", list(self.path))


def is_same(written: Any, read: Any) -> bool:
    return next(differences(written, read), None) is None


def is_equal(written: Any, read: Any) -> bool:
    # An array of numpy has no truth value.
    with contextlib.suppress(ValueError, TypeError, ArithmeticError):
        return bool(written == read)
    return False


def differences(written: Any, read: Any, path: tuple[Any, ...] = ()) -> Iterator[Difference]:
    """Plain data may become a declared class, and one kind of list another. Only fields count."""
    if type(written).__module__ == "numpy":
        written, read = (written.tolist(), read.tolist() if type(read).__module__ == "numpy" else read)
    if is_equal(written, read):
        return
    if (names := attributes_of(written)) is not None:
        if type(written) is not type(read) and _origin(written) is not _origin(read):
            yield Difference(path, (type(written), type(read)))
        for name in attributes_of(read) or () if type(written) is not type(read) else names:
            yield from differences(getattr(written, name, None), getattr(read, name, None), (*path, name))
    elif isinstance(written, Mapping) and isinstance(read, Mapping):
        yield from _of_entries(written, read, path)
    elif isinstance(written, _SEQUENCES) and isinstance(read, _SEQUENCES) and len(written) == len(read):
        for index, pair in enumerate(zip(written, read, strict=True)):
            yield from differences(pair[0], pair[1], (*path, index))
    elif isinstance(written, _SETS) and isinstance(read, _SETS + _SEQUENCES):
        # Most items are equal. NaN is not.
        others = [item for item in read if not any(item is own for own in written)]
        left = (item for item in written if item not in read)
        if not all(any(is_same(item, other) for other in others) for item in left):
            yield Difference(path)
    elif _pydantic.is_secret(written) and _pydantic.is_secret(read):
        yield from differences(written.get_secret_value(), read.get_secret_value(), path)
    elif isinstance(written, datetime) and isinstance(read, datetime):
        # A time that occurs twice in its zone is equal to no time of another zone.
        if written.astimezone(UTC) != read.astimezone(UTC):
            yield Difference(path)
    elif type(written) is type(read) or (isinstance(written, _SEQUENCES) and isinstance(read, _SEQUENCES)):
        if str(written).lower() != "nan" or str(read).lower() != "nan":
            yield Difference(path)
    elif type(written) in PLAIN_TYPES and type(read) in PLAIN_TYPES:
        yield Difference(path)
    elif type(written) not in (*PLAIN_TYPES, dict, list, tuple):
        yield Difference(path, (type(written), type(read)))


def _of_entries(
    written: Mapping[Any, Any], read: Mapping[Any, Any], path: tuple[Any, ...]
) -> Iterator[Difference]:
    """The reader may have converted the keys, but keeps their order."""
    new_keys = (key for key in read if key not in written)
    for key, item in written.items():
        other = key if key in read else next(new_keys, key)
        if other not in read:
            yield Difference((*path, key), (type(item), type(None)))
        else:
            yield from differences(key, other, (*path, key))
            yield from differences(item, read[other], (*path, key))


def _origin(value: Any) -> type:
    """`Page(..)` and `Page[Order](..)` are equal models."""
    origin: type | None = getattr(value, "__pydantic_generic_metadata__", {}).get("origin")
    return origin or type(value)
