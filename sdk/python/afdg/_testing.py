"""Tests agents on the grid's own in-memory implementation."""

import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Generic, Self, TypeVar, overload

from . import _arguments
from ._agent import Agent, Call, Reference, Request, request_of
from ._arguments import Duration, text
from ._codec import codec_of
from ._entities import Entity, List, Member, Value
from ._errors import CallError, error_from_wire
from ._events import Events
from ._messages import Message
from ._plain import to_json
from ._program import Program
from ._records import Header, Record
from ._test_process import GridProcess, NotDeterministic
from ._updates import Updates

__all__ = ["FailedSend", "Follower", "NotDeterministic", "Started", "TestGrid"]
__tracebackhide__ = True

T = TypeVar("T")
E = TypeVar("E")
Key = str | bytes | None
Headers = Mapping[str, str | bytes] | None


@dataclass(frozen=True)
class FailedSend:
    """A send or a record whose turn has failed or refused."""

    agent: str
    method: str
    error: CallError


class Started(Generic[T]):
    """A call whose handler may still wait."""

    def __init__(self, process: GridProcess, handle: int, request: Request) -> None:
        self._process = process
        self._handle = handle
        self._request = request

    @property
    def is_waiting(self) -> bool:
        try:
            return self._process.command("result", self._handle) is None
        except CallError:
            return False

    def result(self) -> T:
        """Returns the response, or raises the call's error."""
        payload = self._process.command("result", self._handle)
        if payload is None:
            raise AssertionError(f"{self._request!r} still waits; complete its promise, or advance the time")
        response: T = self._request.method.response.decode(payload)
        return response


class Follower(Generic[T]):
    """A client of a streaming method."""

    def __init__(self, process: GridProcess, handle: int, response: Message, cursor: str | None) -> None:
        self.cursor = cursor
        self.has_ended = False
        self._process = process
        self._handle = handle
        self._response = response

    def fetch(self) -> list[T]:
        """Returns the messages since the last fetch."""
        payloads, self.cursor, self.has_ended = self._process.command("fetch", self._handle)
        return [self._response.decode(payload) for payload in payloads]


class TestGrid:
    """Runs these agent types in memory, one turn at a time. The clock starts at 2024-01-01 00:00 UTC.

    Handlers run on the test's thread, so mocks and debuggers work, and a handler's exception is raised in
    the test. With `raise_exceptions=False`, callers only get `HANDLER_PANICKED`, as in a real grid. With
    `twice=True`, each turn runs twice, and a difference raises `NotDeterministic`.

    A subclass of a declared type stands in for that type. `proto` defaults to the folder `proto` beside
    the first type's file.
    """

    __test__ = False

    def __init__(
        self,
        *types: type[Agent],
        twice: bool = False,
        proto: str | os.PathLike[str] | None = None,
        raise_exceptions: bool = True,
    ) -> None:
        if not types:
            raise TypeError("a TestGrid needs the agent types that it runs, as in TestGrid(Wallet)")
        self._program = Program(types)
        if proto is None and (file := getattr(sys.modules.get(types[0].__module__), "__file__", None)):
            proto = os.path.join(os.path.dirname(file), "proto")
        arguments = [*(["--twice"] if twice else []), *(["--proto", os.fspath(proto)] if proto else [])]
        self._process = GridProcess(self._program, arguments, raises=raise_exceptions)
        self._command = self._process.command

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        self._process.close()

    def call(self, call: Call[T]) -> T:
        """Calls an agent, then delivers all sends that are due. Raises `Refused` or `GridError`."""
        request = request_of(call)
        response: T = request.method.response.decode(self._command("call", *self._fields(request)))
        return response

    def start(self, call: Call[T]) -> Started[T]:
        """Calls an agent, and returns once the handler waits or has ended."""
        request = request_of(call)
        return Started(self._process, self._command("start", *self._fields(request)), request)

    def follow(self, call: Call[Updates[T]], *, cursor: str | None = None) -> Follower[T]:
        request = request_of(call)
        handle = self._command("follow", *self._fields(request), cursor)
        return Follower(self._process, handle, request.method.response, cursor)

    @property
    def now(self) -> datetime:
        return _arguments.time_of(self.now_ms)

    @property
    def now_ms(self) -> int:
        return int(self._command("now"))

    def advance(self, duration: Duration) -> None:
        """Lets time pass, and delivers sends, schedules and timeouts at their due times."""
        self._command("advance", _arguments.duration_ms(duration, "the duration"))

    def set_now(self, time: datetime) -> None:
        """Jumps in time without delivering anything, as after an outage. Follow it with `deliver_due`."""
        self._command("set_now", _arguments.time_ms(time, "the time"))

    def deliver_due(self) -> None:
        self._command("deliver_due")

    def replay(self, saved: str) -> None:
        """Raises `CallError` unless the code could continue this output of `afdg message save`."""
        self._command("replay", text(saved, "the saved workflow"))

    def set_seed(self, seed: int) -> None:
        self._command("set_seed", seed.to_bytes(8))

    def set_limit(self, name: str, *, at_once: int) -> None:
        """Lets a named limit allow this many attempts at once. One that is not set allows any number."""
        self._command("set_limit", text(name, "the name"), at_once)

    def set_caller(self, caller: str | None, metadata: Mapping[str, str] | None = None) -> None:
        """Sets the identity and the metadata of the following calls."""
        self._command("set_caller", caller, dict(metadata or {}))

    def set_claims(self, claims: Mapping[str, str | Sequence[str]]) -> None:
        """Gives the current caller the claims of a token: `{"org": "acme", "role": ["editor", "viewer"]}`."""
        lists = {name: [values] if isinstance(values, str) else values for name, values in claims.items()}
        self._command("set_claims", [[name, value] for name, values in lists.items() for value in values])

    def value(self, entity: Value[T]) -> T:
        """Returns what a handler's `get` would: `grid.value(Wallet.at("ann").balance)`."""
        payloads = self._command("items", *self._owner(entity), entity._key)
        return entity._or_default(payloads[0] if payloads else None)

    @overload
    def items(self, entity: List[T] | Value[T], /) -> list[T]: ...
    @overload
    def items(self, agent: Agent, key: str, type: Any, /) -> list[Any]: ...
    def items(self, entity: Any, key: str | None = None, type: Any = Any, /) -> list[Any]:
        """Returns the items of `Wallet.at("ann").notes`, or those of an agent's entity with any key."""
        if isinstance(entity, Entity):
            payloads = self._command("items", *self._owner(entity), entity._key)
            return [entity._decode(payload, index) for index, payload in enumerate(payloads)]
        payloads = self._command("items", *self._agent(entity), text(key, "the entity's key"))
        return list(map(codec_of(type, "the type of the items").decode, payloads))

    def sends_waiting(self) -> int:
        return int(self._command("sends_waiting"))

    def schedules(self, agent: Agent) -> dict[str, datetime]:
        """Returns the next due time of each schedule and named send of `Wallet.at("ann")`."""
        return {name: _arguments.time_of(ms) for name, ms in self._command("schedules", *self._agent(agent))}

    def take_failed_sends(self) -> list[FailedSend]:
        """Returns and forgets the sends that a real grid would retry."""
        return self._sends("take_failed_sends")

    def take_refused_sends(self) -> list[FailedSend]:
        """Returns and forgets the sends that have ended with a final refusal."""
        return self._sends("take_refused_sends")

    def open_promises(self, label: str | None = None, agent: Agent | None = None) -> list[str]:
        """Returns the ids of the open promises, or of those with this label or of this agent."""
        owner = (None, None) if agent is None else self._agent(agent)
        return list(self._command("open_promises", label, *owner))

    def complete(self, promise_id: str, value: object) -> None:
        self._command("complete", promise_id, to_json(value))

    def reject(self, promise_id: str, text: str) -> None:
        self._command("reject", promise_id, text)

    def create_topic(self, topic: str) -> None:
        self._command("create_topic", topic)

    def publish(self, topic: str, message: object, *, key: Key = None, headers: Headers = None) -> None:
        """Publishes a message that one of the types publishes or subscribes to, and delivers it."""
        position, form = self._record_message(topic, type(message))
        self._publish(topic, key, position, form.encode(message), headers)

    def publish_json(self, topic: str, value: object, *, key: Key = None, headers: Headers = None) -> None:
        self._publish(topic, key, None, to_json(value), headers)

    def publish_bytes(self, topic: str, value: bytes, *, key: Key = None, headers: Headers = None) -> None:
        self._publish(topic, key, None, value, headers)

    def publish_tombstone(self, topic: str, key: str | bytes, *, headers: Headers = None) -> None:
        self._publish(topic, key, None, None, headers)

    def records(self, topic: str) -> list[Record]:
        """Returns all records of a topic as they are stored."""
        return [
            Record(topic, 0, offset, time_ms, key, value, [Header(*header) for header in headers])
            for key, value, headers, offset, time_ms in self._command("records", topic, None)
        ]

    def published(self, topic: str, cls: type[T]) -> list[T]:
        """Returns the messages or events of this class in a topic."""
        position, form = self._record_message(topic, cls)
        messages = [form.decode(record[1]) for record in self._command("records", topic, position)]
        return [message for message in messages if len(form.classes) == 1 or isinstance(message, cls)]

    def given(self, history: Events[Any, E], *events: E) -> None:
        """Appends past events to `Wallet.at("ann").history`, without publishing them."""
        self._command("given", *self._owner(history), [history._encode_event(event) for event in events])

    def events(self, history: Events[Any, E]) -> list[E]:
        stored = self._command("events", *self._owner(history))
        return [past.event for past in history._decode_events(stored, 0)]

    def state(self, history: Events[T, Any]) -> T:
        """Returns the state that follows from an agent's events."""
        state = history._initial()
        for event in self.events(history):
            state = history._applied(state, event)
        return state

    def _fields(self, request: Request) -> tuple[int, str, bytes]:
        return self._program.method_id(request.method), request.key, request.payload

    def _agent(self, agent: object) -> tuple[int, str]:
        if not isinstance(agent, Reference):
            raise TypeError(f'expected an agent such as Wallet.at("ann"); got {agent!r}')
        return self._program.type_id(agent._afdg_type), agent._afdg_key

    def _owner(self, member: object) -> tuple[int, str]:
        if not isinstance(member, Member) or member._owner is None or member._is_family:
            raise TypeError('expected one entity of one agent, such as Wallet.at("ann").balance')
        return self._agent(member._owner)

    def _sends(self, command: str) -> list[FailedSend]:
        return [FailedSend(agent, name, error_from_wire(why)) for agent, name, why in self._command(command)]

    def _record_message(self, topic: str, cls: type) -> tuple[int, Message]:
        found = [record for record in self._program.records if cls in record[2].classes]
        if not found:
            raise TypeError(f"no type of this TestGrid publishes {cls.__name__} or subscribes to it")
        # A class can be a message by itself in one topic, and part of a union in another.
        return min(found, key=lambda record: (record[0] != topic, record[0] is not None))[1:]

    def _publish(
        self, topic: str, key: Key, message: int | None, value: bytes | None, headers: Headers
    ) -> None:
        key = None if key is None else _arguments.binary(key, "the key")
        pairs = [[name, _arguments.binary(value, "a header")] for name, value in (headers or {}).items()]
        self._command("publish", topic, key, message, value, pairs)
