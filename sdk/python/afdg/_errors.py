"""The errors of calls and of declarations."""

import enum
from collections.abc import Mapping
from typing import Any

_FINAL = "final_refusal"


class Code(enum.IntEnum):
    """A gRPC status code."""

    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class CallError(Exception):
    """Why a call or another operation has no result. A handler that does not catch it refuses with it."""

    idempotency_key: str | None = None
    """The key of a client's request. Repeating the request with this key is safe."""
    is_outcome_unknown = False
    """An attempt of a client's request may have taken effect, whatever the reason says."""

    def __init__(
        self,
        reason: str,
        message: str = "",
        *,
        code: Code = Code.FAILED_PRECONDITION,
        metadata: Mapping[str, object] | None = None,
        final: bool = False,
    ) -> None:
        """`reason` is for programs, such as `BALANCE_SHORT`. A `final` error ends the retries of a send
        or an action."""
        super().__init__(reason, message)
        self.reason = str(reason)
        self.message = str(message)
        self.code = Code(code)
        self.metadata = {str(name): str(value) for name, value in (metadata or {}).items()}
        if final:
            self.metadata[_FINAL] = "true"

    @property
    def is_final(self) -> bool:
        return self.metadata.get(_FINAL) == "true"

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}" if self.message else self.reason


class Refused(CallError):
    """A handler's refusal. The turn changes nothing."""


class GridError(CallError):
    """The grid could not finish a call. Depending on the reason, the call may have taken effect."""


class ItemUnreadable(GridError):
    """A stored item does not fit its declared type. The turn fails unless the handler catches this."""

    def __init__(self, message: str) -> None:
        super().__init__("ITEM_UNREADABLE", message, code=Code.DATA_LOSS)
        self.args = (message,)


class ItemUnwritable(GridError):
    """A value does not fit its declared type. The turn fails unless the handler catches this."""

    def __init__(self, message: str) -> None:
        super().__init__("ITEM_UNWRITABLE", message, code=Code.INTERNAL)
        self.args = (message,)


class DeclarationError(TypeError):
    """An agent type, a method or a message is declared in a way that the grid can't serve."""


def error_from_wire(error: list[Any]) -> CallError:
    code, reason, message, metadata, is_of_grid = error[:5]
    return (GridError if is_of_grid else Refused)(reason, message, code=code, metadata=metadata)


def error_to_wire(error: CallError) -> list[object]:
    metadata = {encodable(name): encodable(value) for name, value in error.metadata.items()}
    return [int(error.code), encodable(error.reason), encodable(error.message), metadata, False]


def encodable(text: object) -> str:
    """Returns a text in which lone surrogates, which UTF-8 lacks, are escaped."""
    return str(text).encode(errors="backslashreplace").decode()
