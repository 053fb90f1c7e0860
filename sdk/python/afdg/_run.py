"""One execution of a handler, in the rounds of `worker/protocol.md`."""

import asyncio
import functools
import inspect
from asyncio import _get_running_loop
from collections.abc import Callable, Coroutine, Iterator
from typing import TYPE_CHECKING, Any, TypeVar, cast

from . import _traces
from ._codec import CODEC_ERRORS
from ._errors import CallError, ItemUnreadable, ItemUnwritable, encodable, error_from_wire, error_to_wire
from ._loop import ADVICE, Loop
from ._overlap import JOBS, WAITS, Operation, Overlap, Question
from ._random import numbers_of

if TYPE_CHECKING:
    from ._actions import Action
    from ._agent import Request
    from ._host import Host
    from ._method import Method
    from ._program import Hosted

F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])

_PERSONAL = ["personal"]
_OVERLAPPING = (*JOBS, *WAITS)
# Parts of asyncio's own messages for a future of another loop, and for a nested `asyncio.run`.
_OTHER_LOOP = ("a different loop", "a different event loop", "from a running event loop")


class MisusedContext(RuntimeError):
    """The context or an entity was used outside of its handler."""


class Run(Loop):
    """A run is its own event loop, so asyncio tells which run is active."""

    is_over = False
    sends = 0
    """The number of sends so far, without named ones."""
    events_lock: asyncio.Lock | None = None
    _numbers: Iterator[int] | None = None
    _is_personal = False
    _has_refusal = False
    _returned: tuple[list[Any], list[asyncio.Task[Any]]] | None = None
    """The handler's outcome, and the tasks that were still running when it returned."""

    def __init__(self, host: "Host", start: list[Any], method: "Method", hosted: "Hosted") -> None:
        super().__init__()
        self.program = host.program
        self.method = method
        self.hosted = hosted
        self.number: int = start[1]
        self.key: str = start[3]
        self.message_id: str = start[4]
        self.now_ms: int = start[5]
        self.seed = start[6]
        self.cursor: str | None = start[10]
        # The values that are known without asking: a payload, `None` if there is none, or `False`.
        self.values: dict[str, Any] = dict(zip(hosted.values, start[8], strict=False))
        self.operations: list[Operation] = []
        self.actions: list[Action] = []
        self.to_await: list[Coroutine[Any, Any, Any]] = []
        self.requests: list[Request] = []
        self._host = host
        self._origin = start[9]
        self._questions: list[Question] = []
        self._waits: list[Question] = []
        self._overlaps: bool = len(start) > 11 and start[11]

    def begin(self) -> None:
        """Runs the first task, which is the handler."""
        self._advance()

    def random_numbers(self) -> Iterator[int]:
        """Returns the numbers that the current turn has not drawn yet."""
        if self._numbers is None:
            self._numbers = numbers_of(self.seed)
        return self._numbers

    def resume(self, results: list[Any], clock: list[Any] | None, ended: list[Any]) -> None:
        if clock is not None:
            self.now_ms, self.seed, self._numbers = clock[0], clock[1], None
        self._deliver(results)
        if self.overlap:
            self.overlap.receive(ended)
        self._advance()

    def drop(self) -> None:
        self.is_over = True
        self._host.forget(self)
        self.cancel_tasks()
        for coroutine in self.to_await:
            if inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
                coroutine.close()

    def fail(self, raised: BaseException) -> None:
        """Ends the run with the outcome for an exception."""
        error = _traces.decisive(raised)
        if isinstance(error, ItemUnreadable | ItemUnwritable):
            name = "unreadable" if isinstance(error, ItemUnreadable) else "unwritable"
            outcome: list[Any] = [name, encodable(error.message)]
        elif isinstance(error, CallError):
            outcome = ["refused", error_to_wire(error)]
        else:
            self._host.on_exception(error)
            summary = _traces.summary(error)
            if isinstance(error, RuntimeError) and any(text in summary for text in _OTHER_LOOP):
                summary = f"{summary}; {ADVICE}"
            outcome = ["exception", summary, _traces.trace(error)]
        if self.method.options.http:
            self.operations = [["discarded", [*{operation[0] for operation in self.operations}]]]
        else:
            # Other clients must not share a refusal that depends on the caller.
            self.operations = [_PERSONAL] if self._is_personal else []
        self.end(outcome)

    def end(self, outcome: list[Any]) -> None:
        self.drop()
        if self.overlap:
            # The node cancels what is left.
            self.operations = [one for one in self.operations if one[0] not in (*_OVERLAPPING, "abandon")]
        self._send(["end", self.number, self.operations, outcome])

    def origin(self) -> list[Any]:
        """Returns the caller, the metadata and the record."""
        if not self._is_personal:
            self._is_personal = True
            self.operations.append(_PERSONAL)
        return self._origin or [None, {}, None, {}]

    async def ask(self, operation: Operation, action: "Action | None" = None) -> Any:
        """Returns the answer to a question, or raises its error."""
        active(self)
        question = Question(self.create_future(), operation, action)
        if operation[0] in WAITS and not self._overlaps:
            self._waits.append(question)
        else:
            self.operations.append(operation)
            self._questions.append(question)
        try:
            is_ok, value = (await question.future)[:2]
        except asyncio.CancelledError:
            if self.overlap and self.overlap.close(question.number):
                self.operations.append(["abandon", question.number])
            raise
        if not is_ok:
            self._has_refusal = True
            raise error_from_wire(value)
        return value

    def is_alone(self) -> bool:
        """Returns `True` if a question that is asked now would be the only one of its round."""
        return not (self.ready or self._questions)

    async def pass_round(self) -> None:
        """Waits for a round without asking, so that a known value does not change the order of tasks."""
        future = self.create_future()
        self._questions.append(Question(future, None))
        await future

    def _advance(self) -> None:
        while True:
            self.drain()
            if self.defect is not None:
                return self.fail(self.defect)
            if self.overlap and not self._has_failed() and self.overlap.deliver():
                continue
            if self.tasks[0].done() and self._finish():
                return None
            self._forget_cancelled()
            if not self._is_asking():
                text = f"the handler waits for something that can't end within its turn; {ADVICE}"
                return self.fail(self._error_at_waiting_task(text))
            if not self._questions and self._waits:
                self._questions.append(wait := self._waits.pop(0))
                self.operations.append(cast(Operation, wait.operation))
            self.actions += [question.action for question in self._questions if question.action]
            if self._overlaps:
                self._begin_overlapping()
            if not self._questions or any(question.operation for question in self._questions):
                operations, self.operations = self.operations, []
                return self._send(["round", self.number, operations])
            self._deliver([])

    def _begin_overlapping(self) -> None:
        """Leaves only the questions that the node answers at once."""
        questions, self._questions = self._questions, []
        for question in questions:
            if question.name in _OVERLAPPING:
                self.overlap = self.overlap or Overlap()
                self.overlap.begin(question)
            else:
                self._questions.append(question)

    def _has_failed(self) -> bool:
        handler = self.tasks[0]
        return handler.done() and (handler.cancelled() or getattr(handler, "_exception", None) is not None)

    def _awaits_jobs(self) -> bool:
        """Returns `True` if the handler has ended before calls or actions that it has not raced."""
        if not self.overlap or not self.overlap.jobs or self.overlap.has_raced:
            return False
        self.overlap.has_lingered = True
        if self._has_failed():
            self._cancel_questions()
        return True

    def _cancel_questions(self) -> None:
        for question in self._questions:
            question.future.cancel()
        self._forget_cancelled()

    def _deliver(self, results: list[Any]) -> None:
        questions, self._questions, answers = self._questions, [], iter(results)
        for question in questions:
            answer = next(answers) if question.operation else None
            if not question.future.done():
                question.future.set_result(answer)

    def _forget_cancelled(self) -> None:
        cancelled = {id(question.operation) for question in self._questions if question.future.done()}
        if cancelled:
            self._questions = [question for question in self._questions if not question.future.done()]
            self.operations = [operation for operation in self.operations if id(operation) not in cancelled]
        if self._waits:
            self._waits = [wait for wait in self._waits if not wait.future.done()]

    def _finish(self) -> bool:
        """Ends the run after its handler has, unless other tasks go on. Returns `True` if it has ended."""
        try:
            if self._has_failed() and self._awaits_jobs():
                return False
            if self._returned is None:
                outcome = self._outcome(self.tasks[0].result())
                self._returned = (outcome, [task for task in self.tasks if not task.done()])
            outcome, others = self._returned
            if others and self._must_go_on():
                return False
            _raise_first_defect(others)
            if self._questions or self._waits or self.to_await or self.overlap:
                self._check_nothing_is_left()
            for request in self.requests:
                request.warn_if_unused(self._host.warn)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            self.fail(error)
        else:
            self.end(outcome)
        return True

    def _must_go_on(self) -> bool:
        """Returns `True` if the handler has returned, and its other tasks have to run to their end."""
        self._forget_cancelled()
        overlap = self.overlap
        if overlap and overlap.has_raced:
            self._cancel_questions()
            overlap.open.clear()
            return False
        if self._awaits_jobs():
            return True
        # `asyncio.gather` raises the first error of its branches, and the others go on.
        has_caught = self._has_refusal or any(getattr(task, "_exception", None) for task in self.tasks)
        return self._is_asking() and (has_caught or (overlap is not None and overlap.has_lingered))

    def _is_asking(self) -> bool:
        return bool(self._questions or self._waits or (self.overlap and self.overlap.open))

    def _check_nothing_is_left(self) -> None:
        self._forget_cancelled()
        if self._is_asking():
            raise self._error_at_waiting_task(
                f"{self.method.place} has returned while one of its tasks still waits; await all tasks, as "
                "asyncio.TaskGroup and asyncio.gather(..., return_exceptions=True) do, or use ctx.send"
            )
        for coroutine in self.to_await:
            if inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
                name = getattr(coroutine, "__qualname__", "")
                raise RuntimeError(
                    f"{self.method.place} has not awaited {name}, which therefore has no effect; write "
                    "'await' before it"
                )

    def _outcome(self, result: Any) -> list[Any]:
        method = self.method
        try:
            if not method.streams:
                return ["ok", method.response.encode(result)]
            if not hasattr(result, "_outcome"):
                raise TypeError(f"Expected `Updates`, got `{type(result).__name__}`")
            outcome: list[Any] = result._outcome(method.response)
            return outcome
        except CODEC_ERRORS as error:
            raise TypeError(f"the result of {method.place} does not fit its annotation: {error}") from None

    def _error_at_waiting_task(self, text: str) -> BaseException:
        waiting = [_traces.waiting_traceback(task.get_coro()) for task in self.tasks if not task.done()]
        return RuntimeError(text).with_traceback(waiting[-1] if waiting else None)

    def _send(self, message: list[Any]) -> None:
        try:
            self._host.link.queue(message)
        except CODEC_ERRORS as error:
            self.fail(ValueError(f"an argument of the context can't be encoded: {error}"))


def _raise_first_defect(tasks: list[asyncio.Task[Any]]) -> None:
    """Raises what a task has raised after the handler's return, except a refusal that `gather` drops."""
    for task in tasks:
        is_dropped = not getattr(task, "_log_traceback", False)
        error = task.exception() if task.done() and not task.cancelled() else None
        is_refusal = isinstance(error, CallError) and not isinstance(error, ItemUnreadable | ItemUnwritable)
        if error is not None and not (is_refusal and is_dropped):
            raise error


def running() -> Run | None:
    """Returns the run whose handler is being executed on this thread."""
    loop: object = _get_running_loop()
    return loop if isinstance(loop, Run) else None


def active(owner: Any) -> Run:
    """Returns `owner` if it is the running run. Otherwise raises an error that explains the misuse."""
    if type(owner) is not Run:
        raise MisusedContext(
            "an agent's data is available only in its own handlers, through 'self'; call a method of the "
            "agent, or pass the entity to a method of TestGrid"
        )
    loop: object = _get_running_loop()
    if loop is not owner:
        raise MisusedContext(
            "the context and the entities work only in their own handler, and not in an action or a thread; "
            "read before ctx.run, and write the value that the action returns"
        )
    if owner.is_over:
        raise asyncio.CancelledError
    return owner


def must_await(function: F) -> F:
    """Fails a turn that forgets `await`, and would otherwise succeed without the operation's effect."""

    @functools.wraps(function)
    def watched(*args: Any, **options: Any) -> Any:
        coroutine = function(*args, **options)
        if run := running():
            run.to_await.append(coroutine)
        return coroutine

    return cast(F, watched)
