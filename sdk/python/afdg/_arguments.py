"""Checks the plain arguments of operations, so that a mistake is raised in the author's own frame."""

import operator
from datetime import UTC, datetime, timedelta
from typing import TypeAlias

Duration: TypeAlias = float | timedelta
"""A number of seconds, or a `timedelta`."""

INTEGER_MAX = 2**53 - 1
"""The largest integer of the protocol."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)


def text(value: object, what: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a str, not {type(value).__name__}")
    # The encoder refuses subclasses.
    return str.__str__(value)


def binary(value: object, what: str) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError(f"{what} must be a str or bytes, not {type(value).__name__}")
    return bytes(value)


def count(value: int, what: str, largest: int = INTEGER_MAX) -> int:
    number = operator.index(value)
    if number < 0:
        raise ValueError(f"{what} must not be negative; got {number}")
    return min(int(number), largest)


def duration_ms(value: Duration, what: str) -> int:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(seconds, int | float):
        raise TypeError(f"{what} must be a number of seconds or a timedelta, not {type(value).__name__}")
    if not seconds >= 0:
        raise ValueError(f"{what} must be 0 or more seconds; got {seconds}")
    return round(min(seconds * 1000, INTEGER_MAX))


def remaining_ms(value: Duration, what: str) -> int:
    """Like `duration_ms`, for the time until a moment. If that is past, no time is left."""
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    return 0 if isinstance(seconds, int | float) and seconds < 0 else duration_ms(value, what)


def time_ms(value: datetime, what: str) -> int:
    if not isinstance(value, datetime) or value.utcoffset() is None:
        raise TypeError(f"{what} must be a datetime with a time zone, such as tzinfo=UTC; got {value!r}")
    return max(0, (value - _EPOCH) // _MILLISECOND)


def time_of(ms: int) -> datetime:
    return _EPOCH + ms * _MILLISECOND
