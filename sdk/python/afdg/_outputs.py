"""Outputs: what actions emit while they run."""

from dataclasses import dataclass
from typing import Any, Generic, TypeVar, overload

from ._actions import ATTEMPT
from ._codec import CODEC_ERRORS
from ._entities import Member
from ._errors import Code, ItemUnreadable, Refused
from ._run import MisusedContext

T = TypeVar("T")


@dataclass(frozen=True)
class Chunk(Generic[T]):
    """A value that an action has emitted to an `Output`."""

    value: T
    action: str
    """The name of the action."""
    is_first: bool
    """The chunk begins an attempt. A client should discard what it has got from earlier attempts."""


class Output(Member, Generic[T]):
    """A channel from the agent's running actions to its streams: `tokens = afdg.Output(str)`.

    Chunks are visible at once, whatever becomes of their action. They are not stored, and are dropped a
    minute after their attempt has ended. So let the action also return its whole result.
    """

    __slots__ = ()

    @overload
    def __init__(self, type: type[T], *, key: str | None = None) -> None: ...
    @overload
    def __init__(self: "Output[Any]", type: object, *, key: str | None = None) -> None: ...
    def __init__(self, type: Any, *, key: str | None = None) -> None:
        super().__init__(type, key)

    def emit(self, value: T) -> None:
        """Within an action, passes a chunk to the streams that follow this output with `Updates.follow`."""
        if self._is_family:
            raise MisusedContext(f"'{self._key}' is a family; select one of its members with .at(suffix)")
        if (attempt := ATTEMPT.get(None)) is None:
            raise MisusedContext(
                f"only an action can emit to '{self._key}'; call emit within the function that ctx.run "
                "calls, and start its threads with asyncio.to_thread"
            )
        try:
            payload = self._items.codec.encode(value)
        except CODEC_ERRORS as error:
            text = f"a chunk of '{self._key}' can't be encoded: {error}"
            raise Refused("CHUNK_INVALID", text, code=Code.INTERNAL, final=True) from None
        attempt.emit(self._key, payload)

    async def _page(self) -> tuple[list[tuple[str, Chunk[T]]], bool]:
        """Returns the chunks after the run's cursor with their own cursors, and whether more follow."""
        chunks, has_more = await self._active().ask(["follow_output", self._key])
        decode = self._items.codec.decode
        try:
            return [(own[0], Chunk(decode(own[3]), own[1], own[2])) for own in chunks], has_more
        except CODEC_ERRORS as error:
            raise ItemUnreadable(f"a chunk of '{self._key}' can't be decoded: {error}") from None
