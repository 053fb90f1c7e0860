"""The interface between a handler and the grid."""

import builtins
import itertools
import logging
import random
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Literal, NoReturn, TypedDict, TypeVar, Unpack, overload

from . import _arguments
from ._actions import ATTEMPT, Action, Attempt
from ._agent import Call, request_of
from ._arguments import Duration, duration_ms, remaining_ms, text
from ._codec import CODEC_ERRORS, codec_of
from ._entities import NO_DEFAULT, Items, List, Value
from ._errors import ItemUnreadable, ItemUnwritable
from ._plain import to_json
from ._promises import Awaited, NamedPromise, OpenPromise, source_of, wait_first
from ._records import RecordInfo
from ._run import Run, active, must_await

if TYPE_CHECKING:
    from uuid import UUID

T = TypeVar("T")

_LOGGER = logging.getLogger("afdg.handlers")
# The node's filter decides what is shown.
_LOGGER.setLevel(logging.DEBUG)


@dataclass(frozen=True)
class EntityPage:
    keys: list[str]
    next: str | None
    """The argument `after` for the next page, or `None` if no more keys follow."""


class Sent:
    """A send of the current turn."""

    def __init__(self, run: Run, index: int) -> None:
        self._run = run
        self._index = index

    async def id(self) -> str:
        """Returns the message id, under which clients can attach to the response."""
        return str(await self._run.ask(["send_id", self._index]))


class _ActionOptions(TypedDict, total=False):
    attempts: int
    timeout: Duration
    backoff: tuple[Duration, Duration]
    limit: str | None
    record: bool
    returns: Any


class Context:
    """Access to the grid during one turn, as `self.ctx`.

    A turn can run again, so a handler takes time and random numbers only from here, and does all I/O in
    `run`. Its changes take effect together when it returns, and are discarded if it raises. Methods without
    `await` are effects: if the grid refuses one, the turn ends with that error.
    """

    __slots__ = ("_run",)

    log = _LOGGER
    """Writes to the node's log, with the agent and the message id. So does every other logger."""

    def __init__(self, run: Run) -> None:
        self._run = run

    @property
    def key(self) -> str:
        return self._run.key

    @property
    def agent_type(self) -> str:
        return self._run.method.agent_type

    @property
    def message_id(self) -> str:
        """The id of the message that this turn handles. A message that is delivered again keeps it."""
        return self._run.message_id

    @property
    def cursor(self) -> str | None:
        """In a streaming method, the cursor of the last message that the client has."""
        return self._run.cursor

    @property
    def caller(self) -> str | None:
        """The verified identity of the client that has caused this turn, such as `cert:alice`."""
        caller: str | None = self._run.origin()[0]
        return caller

    @property
    def metadata(self) -> Mapping[str, str]:
        """The client's metadata `afdg-meta-NAME`, by `NAME` in lower case. Nothing verifies the values."""
        return MappingProxyType(self._run.origin()[1] or {})

    def claims(self, name: str) -> list[str]:
        """Returns the values of a claim of the client's token, if the setting `jwt.claims` lists it."""
        return list((self._run.origin()[3] or {}).get(name, ()))

    @property
    def record(self) -> RecordInfo | None:
        """The record that has caused this turn, or `None` if a client's request has."""
        record = self._run.origin()[2]
        return None if record is None else RecordInfo(*record[:4])

    @property
    def now(self) -> datetime:
        """The time of the turn, in UTC. Only a wait that releases the agent changes it."""
        return _arguments.time_of(self._run.now_ms)

    @property
    def now_ms(self) -> int:
        return self._run.now_ms

    def random_u64(self) -> int:
        """Returns the turn's next random number. The generator is cryptographic."""
        return next(active(self._run).random_numbers())

    @property
    def random(self) -> random.Random:
        """A generator that draws from `random_u64`, for `choice`, `shuffle` and the like."""
        return _Random(self)

    def uuid(self) -> "UUID":
        """Returns a UUID of version 4 from `random_u64`."""
        from uuid import UUID

        return UUID(int=self.random_u64() << 64 | self.random_u64(), version=4)

    @overload
    def value(self, key: str, type: type[T], *, default: T) -> Value[T]: ...
    @overload
    def value(self, key: str, type: type[T]) -> Value[T | None]: ...
    @overload
    def value(self, key: str, type: object, *, default: Any = ...) -> Value[Any]: ...
    def value(self, key: str, type: Any, *, default: Any = NO_DEFAULT) -> Value[Any]:
        """Returns the entity with any key as a single value, for example to read it as an older type."""
        return Value._undeclared(self._run, key, _items(type, default))

    @overload
    def list(self, key: str, type: type[T]) -> List[T]: ...
    @overload
    def list(self, key: str, type: object) -> List[Any]: ...
    def list(self, key: str, type: Any) -> List[Any]:
        """Returns the entity with any key as a list."""
        return List._undeclared(self._run, key, _items(type))

    async def entities(self, prefix: str = "") -> builtins.list[str]:
        """Returns the sorted keys of the entities that have items. More than 10,000 fail the turn."""
        keys: builtins.list[str] = await self._run.ask(["entities", text(prefix, "the prefix")])
        return keys

    async def entities_page(
        self, prefix: str = "", *, after: str | None = None, limit: int = 1000
    ) -> EntityPage:
        """Returns the first `limit` keys of `entities` that are greater than `after`."""
        after = None if after is None else text(after, "'after'")
        question = ["entities_page", text(prefix, "the prefix"), after, _arguments.count(limit, "the limit")]
        return EntityPage(*await self._run.ask(question))

    def delete_self(self) -> None:
        """Deletes all entities and schedules of this agent. What the handler writes afterwards is kept."""
        self._effect("delete_self")
        self._run.values = dict.fromkeys(self._run.values, False)

    @must_await
    async def call(self, call: Call[T], *, timeout: Duration | None = None) -> T:
        """Calls another agent and returns its response. Use `asyncio.gather` for calls in parallel.

        Raises `Refused` or `GridError`. After `timeout`, which starts at `now`, a call that still waits for
        its turn fails with `CALL_CANCELLED`.
        """
        timeout_ms = None if timeout is None else remaining_ms(timeout, "the timeout")
        response: T = await request_of(call).make(self._run, timeout_ms)
        return response

    def send(self, call: Call[Any], *, delay: Duration = 0) -> Sent:
        """Sends a message when the turn is committed. It takes effect exactly once."""
        run = self._run
        self._effect("send", *request_of(call).fields(run), remaining_ms(delay, "the delay"), None)
        run.sends += 1
        return Sent(run, run.sends - 1)

    def send_named(self, name: str, call: Call[Any], *, delay: Duration) -> None:
        """Sends a message that `cancel_send` can cancel. Replaces an earlier one with this name."""
        fields = request_of(call).fields(self._run)
        self._effect("send", *fields, remaining_ms(delay, "the delay"), text(name, "the name"))

    def cancel_send(self, name: str) -> None:
        self.cancel_schedule(name)

    def schedule(
        self,
        name: str,
        call: Call[Any],
        *,
        every: Duration | None = None,
        cron: str | None = None,
        zone: str = "UTC",
        missed: Literal["once", "all", "skip"] = "once",
        start: datetime | None = None,
        until: datetime | None = None,
    ) -> None:
        """Sends a message once per period, or by a cron expression such as `0 9 * * MON-FRI` in `zone`.

        Replaces the schedule with this name, and keeps its next due time if the timing is the same.
        """
        if (every is None) == (cron is None):
            raise TypeError("a schedule needs either every=SECONDS or cron=TEXT")
        if missed not in ("once", "all", "skip"):
            raise ValueError(f'\'missed\' must be "once", "all" or "skip"; got {missed!r}')
        self._effect(
            "schedule",
            *request_of(call).fields(self._run),
            text(name, "the name"),
            [text(cron, "'cron'"), text(zone, "'zone'")] if every is None else duration_ms(every, "'every'"),
            missed,
            None if start is None else _arguments.time_ms(start, "'start'"),
            None if until is None else _arguments.time_ms(until, "'until'"),
        )

    def cancel_schedule(self, name: str) -> None:
        self._effect("cancel_schedule", text(name, "the name"))

    @overload
    async def run(
        self,
        name: str,
        function: Callable[[str], Awaitable[T]] | Callable[[], Awaitable[T]],
        **options: Unpack[_ActionOptions],
    ) -> T: ...
    @overload
    async def run(
        self, name: str, function: Callable[[str], T] | Callable[[], T], **options: Unpack[_ActionOptions]
    ) -> T: ...
    @must_await
    async def run(
        self,
        name: str,
        function: Callable[..., Any],
        *,
        attempts: int = 1,
        timeout: Duration = 60,
        backoff: tuple[Duration, Duration] = (0.1, 10),
        limit: str | None = None,
        record: bool = True,
        returns: Any = None,
    ) -> Any:
        """Runs an action, which may do any I/O, and records its result. `name` is unique in the handler.

        `function` takes the idempotency key, or nothing. It can run twice, so pass that key on. A plain
        function runs in a thread. The result can be any data, such as a model or a `datetime`. It is
        converted to `returns` or to the function's annotation. `record=False` suits computations and
        read-only methods.

        `timeout` limits each attempt, and the pauses between attempts double within `backoff`. An exception
        of the last attempt is raised as `Refused` with the reason `ACTION_FAILED`. With `limit`, each
        attempt waits for a permit of that named limit: see `afdg limit set`.
        """
        action = Action(text(name, "the name"), function, returns)
        pauses = [duration_ms(pause, "the backoff") for pause in (backoff[0], backoff[1])]
        attempts = _arguments.count(attempts, "'attempts'", 2**32 - 1)
        question = ["run", action.name, attempts, *pauses, duration_ms(timeout, "the timeout"), bool(record)]
        question.append(None if limit is None else text(limit, "the name of a limit"))
        payload = await self._run.ask(question, action)
        try:
            return action.decode(payload)
        except ItemUnreadable as error:
            # The action has succeeded, so the handler must not go on as if it had failed.
            self._run.defect = self._run.defect or error
            raise

    @property
    def attempt(self) -> int:
        """Within an action, the number of its attempt, from 1."""
        return _attempt("attempt").number

    @property
    def traceparent(self) -> str | None:
        """Within an action, the header that continues the message's trace, or `None` if it is not traced."""
        return _attempt("traceparent").traceparent

    async def idempotency_key(self, name: str) -> str:
        """Returns the key that the action with this name gets."""
        return str(await self._run.ask(["idempotency_key", text(name, "the name")]))

    async def promise(self) -> OpenPromise[Any]:
        """Creates a promise that accepts any JSON. `afdg.Promise` declares promises with a type."""
        return OpenPromise(self._run, await self._run.ask(["promise", None]), None, _items(Any).codec)

    @overload
    def named_promise(self, name: str, type: type[T]) -> NamedPromise[T]: ...
    @overload
    def named_promise(self, name: str, type: object) -> NamedPromise[Any]: ...
    def named_promise(self, name: str, type: Any) -> NamedPromise[Any]:
        """Returns the named promise with any name."""
        return NamedPromise._undeclared(self._run, name, _items(type))

    @must_await
    async def wait(self, promise: OpenPromise[T], timeout: Duration) -> T:
        """Returns a promise's value. At the timeout, closes the promise and raises `PROMISE_TIMED_OUT`."""
        if not isinstance(source := source_of(promise), int):
            raise TypeError("ctx.wait can't close a named promise; use the promise's own method 'wait'")
        return promise._decode(await self._run.ask(["wait", source, remaining_ms(timeout, "the timeout")]))

    @must_await
    async def wait_first(self, *promises: Awaited, timeout: Duration) -> tuple[int, Any] | None:
        """Returns the position and the value of the first promise with a result, or `None` at the timeout."""
        return await wait_first(self._run, promises, timeout)

    @must_await
    async def sleep(self, duration: Duration) -> None:
        """Waits until a deadline that survives failures. Holds or releases the agent like any other wait."""
        await self._run.ask(["wait_first", [], remaining_ms(duration, "the duration")])

    @must_await
    async def patched(self, name: str) -> bool:
        """Returns `False` if the message may have passed this point before the code had the change `name`.

        Put new reads, calls, actions and waits under it, so that waiting workflows can continue.
        """
        return bool(await self._run.ask(["patched", text(name, "the name")]))

    def publish(self, topic: str, message: object, *, key: str | bytes | None = None) -> None:
        """Publishes a message as protobuf when the turn is committed. The key defaults to the agent's."""
        name = type(message).__name__
        if (found := self._run.hosted.publishes.get(type(message))) is None:
            raise TypeError(f"add publishes=[{name}] to @afdg.agent, or use ctx.publish_json")
        try:
            payload = found[1].encode(message)
        except CODEC_ERRORS as error:
            raise ItemUnwritable(f"a {name} can't be published: {error}") from None
        self._publish(topic, key, found[0], payload)

    def publish_json(self, topic: str, value: object, *, key: str | bytes | None = None) -> None:
        try:
            encoded = to_json(value)
        except CODEC_ERRORS as error:
            raise ItemUnwritable(f"a record can't be encoded as JSON: {error}") from None
        self._publish(topic, key, None, encoded)

    def publish_bytes(self, topic: str, value: bytes, *, key: str | bytes | None = None) -> None:
        self._publish(topic, key, None, _arguments.binary(value, "the value"))

    def publish_tombstone(self, topic: str, key: str | bytes) -> None:
        """Deletes a key from a compacted topic. Publish the key's values with an explicit key, too."""
        self._publish(topic, _arguments.binary(key, "the key"), None, None)

    def _publish(self, topic: str, key: str | bytes | None, message: int | None, value: bytes | None) -> None:
        key = None if key is None else _arguments.binary(key, "the key")
        self._effect("publish", text(topic, "the topic"), key, message, value)

    def _effect(self, *operation: Any) -> None:
        active(self._run).operations.append([*operation])


class _Random(random.Random):
    def __init__(self, context: Context) -> None:
        self._context = context
        self.gauss_next = None

    def random(self) -> float:
        return (self._context.random_u64() >> 11) / 2**53

    def getrandbits(self, k: int, /) -> int:
        numbers = itertools.islice(active(self._context._run).random_numbers(), -(-k // 64))
        return int.from_bytes(b"".join(number.to_bytes(8) for number in numbers)) >> (-k % 64)

    def seed(self, *args: Any, **options: Any) -> NoReturn:
        raise TypeError("the turn seeds ctx.random; use random.Random(seed) for a generator of your own")


def _attempt(name: str) -> Attempt:
    if (attempt := ATTEMPT.get(None)) is None:
        raise RuntimeError(f"ctx.{name} exists only within the function that ctx.run calls")
    return attempt


def _items(annotation: Any, default: Any = NO_DEFAULT) -> Items:
    codec = codec_of(annotation, "the type of an entity or a promise")
    codec.decode  # noqa: B018
    return Items(codec, default)
