"""Event sourcing: a state that is folded from an agent's events."""

import asyncio
import contextlib
import inspect
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Generic, Self, TypeVar, get_type_hints

from . import _arguments
from ._codec import CODEC_ERRORS
from ._entities import Member, bounds
from ._errors import DeclarationError, ItemUnreadable, ItemUnwritable
from ._messages import Message, OneOf, classes_of
from ._run import Run, must_await

S = TypeVar("S")
E = TypeVar("E")

_FOLD_PAGE_EVENTS = 256
_HISTORIES: list["History"] = []


@dataclass(frozen=True)
class PastEvent(Generic[E]):
    """An event with the time of the turn that has emitted it."""

    time_ms: int
    event: E


@dataclass(eq=False)
class History:
    """The declaration that all bound copies of an `Events` share."""

    apply: Callable[[Any, Any], Any]
    name: str | None
    topic: str | None
    options: dict[str, Any]

    @cached_property
    def message(self) -> Message:
        place = getattr(self.apply, "__qualname__", "apply")
        try:
            annotation = get_type_hints(self.apply)[list(inspect.signature(self.apply).parameters)[1]]
        except NameError as error:
            raise DeclarationError(f"{place}: {error}; define or import the type at the top level") from None
        except (LookupError, TypeError):
            raise DeclarationError(
                f"{place} must take the state and an annotated event, as in "
                "'def apply(self, event: Deposited | Withdrawn) -> None'"
            ) from None
        classes = classes_of(annotation, place)
        if len(classes) == 1:
            return Message(classes[0], place, "event")
        return OneOf(classes, self.name or "", place, "event")


class Events(Member, Generic[S, E]):
    """An agent's events and their state: `history = afdg.Events(Account, Account.apply)`.

    `state()` creates the state without events. `apply(state, event)` changes the state or returns a new one,
    and may depend on nothing else. The annotation of `event` is one class or a union. A union becomes the
    message `name`, by default the type's name followed by `Event`. A single class is itself the message, so
    start with a union if there may be more kinds later.

    Raise `version` when `apply` or the state's fields change. Each event is also published to `topic`.
    """

    __slots__ = ("_history",)

    def __init__(
        self,
        state: type[S],
        apply: Callable[[S, E], S | None],
        *,
        version: int = 1,
        topic: str | None = None,
        name: str | None = None,
        former_names: Sequence[str] = (),
    ) -> None:
        super().__init__(state, "state")
        version = _arguments.count(version, "the version", 2**32 - 1)
        former = [former_names] if isinstance(former_names, str) else list(former_names)
        options = {"version": version, "topic": topic, "former_names": former}
        self._history = History(apply, name, topic, options)
        _HISTORIES.append(self._history)

    async def state(self) -> S:
        """Returns the state after all events. Folds them again if another version has stored the state."""
        run = self._active()
        async with _lock(run):
            state, is_folded = await self._read(run)
            if is_folded:
                run.operations.append(["store_state", self._encode(state)])
            return state

    @must_await
    async def emit(self, event: E) -> S:
        """Appends an event, applies it, and returns the new state."""
        run, payload = self._active(), self._encode_event(event)
        async with _lock(run):
            state, _ = await self._read(run)
            return self._append(run, state, payload, is_restart=False)

    @must_await
    async def restart(self, opening: E) -> S:
        """Replaces all events with one, and returns the state that follows from this event alone."""
        run, payload = self._active(), self._encode_event(opening)
        async with _lock(run):
            return self._append(run, self._initial(), payload, is_restart=True)

    async def len(self) -> int:
        """Returns the number of events since the last restart."""
        length: int = await self._active().ask(["len", "events"])
        return length

    async def range(self, start: int = 0, end: int | None = None) -> list[PastEvent[E]]:
        """Returns the events from `start` to before `end`, without those that only newer code knows."""
        return self._decode_events(await self._active().ask(["events", *bounds(start, end)]), start)

    async def _read(self, run: Run) -> tuple[S, bool]:
        """Returns the state, and whether it was folded from events."""
        payload, count = await run.ask(["state"])
        if payload is not None:
            with contextlib.suppress(*CODEC_ERRORS):
                return self._items.codec.decode(payload), False
        state = self._initial()
        for first in range(0, count, _FOLD_PAGE_EVENTS):
            for past in await self.range(first, first + _FOLD_PAGE_EVENTS):
                state = self._applied(state, past.event)
        return state, count > 0

    def _append(self, run: Run, state: S, payload: bytes, *, is_restart: bool) -> S:
        # A later fold gets the decoded event, too.
        state = self._applied(state, self._history.message.decode(payload))
        run.operations.append(["emit", payload, self._encode(state), is_restart])
        return state

    def _initial(self) -> S:
        state: S = self._items.codec.annotation()
        return state

    def _applied(self, state: S, event: E) -> S:
        changed: S | None = self._history.apply(state, event)
        return state if changed is None else changed

    def _encode_event(self, event: E) -> bytes:
        try:
            return self._history.message.encode(event)
        except CODEC_ERRORS as error:
            raise ItemUnwritable(f"an event can't be stored: {error}") from None

    def _decode_events(self, stored: list[Any], first: int) -> list[PastEvent[E]]:
        events = []
        for index, (time_ms, payload) in enumerate(stored, first):
            try:
                event = self._history.message.decode(payload)
            except CODEC_ERRORS as error:
                raise ItemUnreadable(f"item {index} of entity 'events' can't be decoded: {error}") from None
            if event is not None:
                events.append(PastEvent(time_ms, event))
        return events

    def _belong_to(self, agent_type: str) -> None:
        self._history.name = self._history.name or f"{agent_type}Event"

    def _bound(self, owner: object) -> Self:
        member = super()._bound(owner)
        member._history = self._history
        return member

    def _check(self) -> None:
        super()._check()
        try:
            self._initial()
        except (TypeError, ValueError) as error:
            place = self._items.codec.place
            raise DeclarationError(f"{place}: each field of the state needs a default: {error}") from None


def union_name(classes: tuple[type, ...]) -> str | None:
    """Returns the message's name of the declared `Events` with exactly these classes."""
    for history in _HISTORIES:
        with contextlib.suppress(DeclarationError):
            if history.name and set(history.message.classes) == set(classes):
                return history.name
    return None


def _lock(run: Run) -> asyncio.Lock:
    """Returns the lock that keeps a run's tasks from applying their events to the same old state."""
    run.events_lock = run.events_lock or asyncio.Lock()
    return run.events_lock
