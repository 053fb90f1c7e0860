"""The calls, actions and waits of a run whose results come as they end."""

import asyncio
import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._actions import Action

Operation = list[Any]

JOBS = ("call", "run")
WAITS = ("wait", "wait_first")

# asyncio tells no loop how a task is awaited, so these are the names of its callbacks for ended tasks.
_RACES = ("_wait.", "as_completed.", "_AsCompletedIterator.")
_GATHER = "gather."
_TASK_GROUP = "TaskGroup."
_LEAVING_TASK_GROUP = ("TaskGroup.__aexit__", "TaskGroup._aexit")


@dataclass(slots=True)
class Question:
    future: asyncio.Future[Any]
    operation: Operation | None
    """`None` if the worker has the answer."""
    action: "Action | None" = None
    number: int | None = None
    """The position among the run's calls, actions and waits, once the question has begun."""

    @property
    def name(self) -> str:
        return self.operation[0] if self.operation else ""


class Overlap:
    """The questions that have begun and have no result.

    `gather` and `TaskGroup` pass on their first error at once. A handler that then undoes its other branches
    must know their results. So such an error is held back until the running calls and actions have ended.
    """

    def __init__(self) -> None:
        self.has_raced = False
        """The handler has awaited the first of several tasks, so it may leave the others behind."""
        self.has_lingered = False
        """The handler has returned before one of its calls or actions."""
        self.open: dict[int, Question] = {}
        self.jobs = 0
        """The number of open calls and actions."""
        self._count = 0
        self._ended: list[tuple[Question, Any]] = []
        self._held: list[Callable[[], None]] = []
        self._has_ended_wait = False

    def begin(self, question: Question) -> None:
        question.number = self._count
        self.open[self._count] = question
        self._count += 1
        self.jobs += question.name in JOBS

    def close(self, number: int | None) -> Question | None:
        question = None if number is None else self.open.pop(number, None)
        self.jobs -= question is not None and question.name in JOBS
        return question

    def receive(self, ended: list[Any]) -> None:
        for number, answer in ended:
            if question := self.close(number):
                self._ended.append((question, answer))
                self._has_ended_wait |= question.name in WAITS

    def deliver(self) -> bool:
        """Passes on results, or else the errors that were held back. Returns `False` if there are none."""
        # A timer must fire even if a call takes for ever.
        if self._held and self.jobs and not self._has_ended_wait:
            return False
        ended, self._ended = self._ended, []
        for question, answer in ended:
            if not question.future.done():
                question.future.set_result(answer)
        if ended:
            return True
        held, self._held, self._has_ended_wait = self._held, [], False
        for release in held:
            release()
        return bool(held)

    def holds(self, callback: object, argument: object, release: Callable[[], None]) -> bool:
        """Looks at a callback that is about to be scheduled. Returns `True` if `release` will do that."""
        is_cancelled = self.jobs > 0 and isinstance(argument, asyncio.Future) and argument.cancelled()
        if is_cancelled and _is_leaving_task_group():
            self._held.append(release)
            return True
        name = getattr(callback, "__qualname__", "")
        if not (getattr(callback, "__module__", None) or "").startswith("asyncio."):
            return False
        self.has_raced |= (
            name.startswith(_RACES) and _option(callback, "return_when") != asyncio.ALL_COMPLETED
        )
        has_failed = self.jobs > 0 and getattr(argument, "_exception", None) is not None
        is_gather = has_failed and name.startswith(_GATHER) and not _option(callback, "return_exceptions")
        if is_gather or (has_failed and name.startswith(_TASK_GROUP)):
            self._held.append(release)
            return True
        return False


def _option(callback: object, name: str) -> object:
    """Returns an argument of the function of asyncio that has created the callback, or `None`."""
    names = getattr(getattr(callback, "__code__", None), "co_freevars", ())
    cells = dict(zip(names, getattr(callback, "__closure__", None) or (), strict=True))
    return cells[name].cell_contents if name in cells else None


def _is_leaving_task_group() -> bool:
    """Returns `True` while a `TaskGroup` cancels its tasks because its own body has raised an error."""
    frame = inspect.currentframe()
    while frame and frame.f_code.co_qualname not in _LEAVING_TASK_GROUP:
        frame = frame.f_back
    return frame is not None and not isinstance(frame.f_locals.get("exc"), asyncio.CancelledError | None)
