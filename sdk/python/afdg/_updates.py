"""The result of one run of a streaming method."""

from collections.abc import Callable
from typing import Any, Generic, Self, TypeVar, overload

from . import _arguments
from ._entities import List
from ._messages import Message
from ._outputs import Chunk, Output

M = TypeVar("M")
N = TypeVar("N")
T = TypeVar("T")


class Updates(Generic[M]):
    """The messages that a client lacks after its cursor, `ctx.cursor`.

    A method that returns `Updates` is read-only. It runs again at once if it has returned messages, and
    otherwise when the agent's entities change, or one of its actions emits a chunk.
    """

    def __init__(self) -> None:
        self._messages: list[tuple[str | None, M]] = []
        self._is_end = False
        self._has_more = False

    def push(self, cursor: str | int, message: M) -> None:
        """Appends a message. A run that gets this cursor must return only the later messages."""
        text = str(cursor) if isinstance(cursor, int) else _arguments.text(cursor, "a cursor")
        self._messages.append((text, message))

    def end(self) -> Self:
        """Ends the stream after these messages, or after the whole list that it follows."""
        self._is_end = True
        return self

    @staticmethod
    def latest(message: N) -> "Updates[N]":
        """Returns the message unless the client has it already. States in between may be skipped."""
        updates = Updates[N]()
        updates._messages.append((None, message))
        return updates

    @overload
    @staticmethod
    async def follow(entity: List[N]) -> "Updates[N]": ...
    @overload
    @staticmethod
    async def follow(entity: List[T], convert: Callable[[T], N]) -> "Updates[N]": ...
    @overload
    @staticmethod
    async def follow(entity: Output[T], convert: Callable[[Chunk[T]], N]) -> "Updates[N]": ...
    @staticmethod
    async def follow(
        entity: List[Any] | Output[Any], convert: Callable[[Any], Any] | None = None
    ) -> "Updates[Any]":
        """Returns a message for each item or chunk after the cursor. Handlers must only append to a list."""
        if isinstance(entity, Output):
            return await _follow_output(entity, convert)
        first, payloads, has_more = await entity._active().ask(["follow", entity._key])
        updates = Updates[Any]()
        updates._has_more = has_more
        for index, payload in enumerate(payloads, first):
            item = entity._decode(payload, index)
            updates.push(index, convert(item) if convert else item)
        return updates

    def _outcome(self, response: Message) -> list[Any]:
        messages = [[cursor, response.encode(message)] for cursor, message in self._messages]
        return ["updates", messages, self._is_end and not self._has_more]


async def _follow_output(output: Output[T], convert: Callable[[Chunk[T]], N] | None) -> Updates[N]:
    if convert is None:
        raise TypeError("following an output needs a function that converts each afdg.Chunk to a message")
    updates = Updates[N]()
    chunks, updates._has_more = await output._page()
    for cursor, chunk in chunks:
        updates.push(cursor, convert(chunk))
    return updates
