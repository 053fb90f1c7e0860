"""Promises: results that an outside system or another handler provides later."""

from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar, overload

from . import _arguments
from ._arguments import Duration
from ._codec import CODEC_ERRORS, Codec
from ._entities import Member
from ._errors import Code, Refused
from ._run import Run, active, must_await

T = TypeVar("T")


class OpenPromise(Generic[T]):
    """A promise of the current message, which an outside system completes with JSON."""

    def __init__(self, run: Run, created: list[Any], label: str | None, codec: Codec[T]) -> None:
        self.id: str = created[1]
        """The id for `Client.complete`, `POST /promises/ID` and `afdg complete`. It is not a secret."""
        self._owner = run
        self._source: int = created[0]
        self._label = label
        self._codec = codec

    @must_await
    async def wait(self, timeout: Duration) -> T | None:
        """Returns the value, or `None` at the timeout, after which the promise stays open.

        Raises `Refused` with the reason `PROMISE_REJECTED` if the promise was rejected.
        """
        first = await wait_first(self._owner, [self], timeout)
        return None if first is None else first[1]

    @must_await
    async def close(self) -> T | None:
        """Closes the promise, and returns its value if it has one. Do so before acting on a timeout."""
        value = await self._owner.ask(["close", self._source])
        return None if value is None else self._decode(value)

    def _decode(self, value: bytes) -> T:
        return _decoded(self._codec.decode_json, value, self._label)


class Promise(Member, Generic[T]):
    """A label for promises whose values have one type: `payment = afdg.Promise(Payment)`.

    The grid refuses a completion of another type. The label is `key`, or else the attribute's name.
    """

    __slots__ = ()

    @overload
    def __init__(self, type: type[T], *, key: str | None = None) -> None: ...
    @overload
    def __init__(self: "Promise[Any]", type: object, *, key: str | None = None) -> None: ...
    def __init__(self, type: Any, *, key: str | None = None) -> None:
        super().__init__(type, key)

    @must_await
    async def create(self) -> OpenPromise[T]:
        """Creates a promise, which can be completed until the handler has ended."""
        run = self._active()
        return OpenPromise(run, await run.ask(["promise", self._key]), self._key, self._items.codec)


class NamedPromise(Member, Generic[T]):
    """A result that one handler of an agent provides, and others wait for: `afdg.NamedPromise(str)`.

    The result is part of the agent's data, and stays until `reset`. Waiting needs `release_while_waiting`.
    """

    __slots__ = ()

    @overload
    def __init__(self, type: type[T], *, key: str | None = None) -> None: ...
    @overload
    def __init__(self: "NamedPromise[Any]", type: object, *, key: str | None = None) -> None: ...
    def __init__(self, type: Any, *, key: str | None = None) -> None:
        super().__init__(type, key)

    @must_await
    async def complete(self, value: T) -> bool:
        """Sets the value when the turn is committed. Returns `False` if there is a result already."""
        return bool(await self._active().ask(["complete", self._key, self._encode(value)]))

    @must_await
    async def reject(self, text: str) -> bool:
        """Like `complete`, but waiting handlers get the error `PROMISE_REJECTED` with this text."""
        return bool(await self._active().ask(["reject", self._key, _arguments.text(text, "the text")]))

    async def peek(self) -> T | None:
        """Returns the value without waiting, or `None` if there is no result."""
        payload = await self._active().ask(["peek", self._key])
        return None if payload is None else self._decode(payload)

    @must_await
    async def wait(self, timeout: Duration) -> T | None:
        """Returns the value, or `None` at the timeout."""
        first = await wait_first(self._active(), [self], timeout)
        return None if first is None else first[1]

    def reset(self) -> None:
        """Deletes the result. The handlers that have been waiting for it still get it."""
        self._active().operations.append(["reset", self._key])

    @property
    def _source(self) -> str:
        self._active()
        return self._key

    def _decode(self, payload: bytes) -> T:
        decode: Callable[[bytes], T] = self._items.codec.decode
        return _decoded(decode, payload, self._key)


class Signal(Member, Generic[T]):
    """A queue of values that handlers of an agent send, and others wait for: `afdg.Signal(str)`.

    Each value ends exactly one wait. The queue is part of the agent's data. Waiting needs
    `release_while_waiting`.
    """

    __slots__ = ()

    @overload
    def __init__(self, type: type[T], *, key: str | None = None) -> None: ...
    @overload
    def __init__(self: "Signal[Any]", type: object, *, key: str | None = None) -> None: ...
    def __init__(self, type: Any, *, key: str | None = None) -> None:
        super().__init__(type, key)

    @must_await
    async def send(self, value: T) -> None:
        """Adds the value when the turn is committed. Raises `SIGNAL_FULL` if too many values wait."""
        await self._active().ask(["signal", self._key, self._encode(value)])

    @must_await
    async def wait(self, timeout: Duration) -> T | None:
        """Removes the oldest value and returns it, or returns `None` at the timeout."""
        first = await wait_first(self._active(), [self], timeout)
        return None if first is None else first[1]

    @property
    def _source(self) -> list[str]:
        self._active()
        return [self._key]

    def _decode(self, payload: bytes) -> T:
        decode: Callable[[bytes], T] = self._items.codec.decode
        return _decoded(decode, payload, self._key)


Awaited = OpenPromise[Any] | NamedPromise[Any] | Signal[Any]


async def wait_first(run: Run, promises: Sequence[Awaited], timeout: Duration) -> tuple[int, Any] | None:
    sources = [source_of(promise) for promise in promises]
    first = await run.ask(["wait_first", sources, _arguments.remaining_ms(timeout, "the timeout")])
    return None if first is None else (first[0], promises[first[0]]._decode(first[1]))


def source_of(promise: object) -> int | str | list[str]:
    if not isinstance(promise, OpenPromise | NamedPromise | Signal):
        raise TypeError(
            f"expected a NamedPromise, a Signal, or the result of 'await promise.create()'; got {promise!r}"
        )
    active(promise._owner)
    return promise._source


def _decoded(decode: Callable[[bytes], T], value: bytes, name: str | None) -> T:
    try:
        return decode(value)
    except CODEC_ERRORS as error:
        raise Refused(
            "PROMISE_UNREADABLE",
            f"the promise's value can't be decoded: {error}",
            code=Code.INVALID_ARGUMENT,
            metadata={"promise": name} if name else None,
        ) from None
