"""Runs actions on a real event loop, in a thread apart from the handlers."""

import asyncio
import collections.abc
import contextlib
import contextvars
import inspect
import logging
import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, get_args, get_origin

from . import _results, _traces
from ._codec import CODEC_ERRORS, codec_of
from ._differences import is_equal
from ._errors import CallError, Code, ItemUnreadable, Refused, encodable, error_to_wire
from ._run import MisusedContext
from ._writing import closeness

if TYPE_CHECKING:
    from ._host import Host

ATTEMPT: contextvars.ContextVar["Attempt"] = contextvars.ContextVar("afdg_attempt")

# A cancelled attempt that still runs after this time makes its worker ask for a replacement.
_ABANDONED_SECONDS_MAX = 10
# No other attempt and no other data would avoid these, so the handler must not take them for a refusal.
_MISTAKES = (NameError, ImportError, SyntaxError, MisusedContext)

_loop: asyncio.AbstractEventLoop | None = None
_loop_lock = threading.Lock()


class Action:
    """The author's function, with the type of its result."""

    def __init__(self, name: str, function: Callable[..., Any], returns: Any) -> None:
        if not callable(function):
            if inspect.iscoroutine(function):
                function.close()
            raise TypeError(
                f"the action '{name}' needs a function, and not its result; write "
                f'ctx.run("{name}", lambda key: charge(key, ...))'
            )
        self.name = name
        self.function = function
        self.context = contextvars.copy_context()
        self.attempts: dict[int, Attempt] = {}
        signature = _signature(function)
        self.takes_key = any(map(_needs_argument, signature.parameters.values()))
        returns = _result_type(signature.return_annotation) if returns is None else returns
        self._codec = None if returns is Any else codec_of(returns, "the result of an action")
        if self._codec:
            self._codec.decode  # noqa: B018

    def encode(self, value: Any) -> bytes:
        """The action has had its effect, so this keeps whatever it can."""
        value = None if _is_mock(value) else value
        if (codec := self._codec) is None:
            return _results.encode_result(value)
        # Other values are converted to the declared type, such as a dict to a model.
        is_declared = not _results.is_plain(value) and closeness(codec.form, value) >= 2
        try:
            payload = codec.encode(value)
        except CODEC_ERRORS:
            if not is_declared:
                raise
            return _results.encode_result(value, is_marked=True)
        if is_declared and _has_changed(value, codec.decode(payload)):
            with contextlib.suppress(*CODEC_ERRORS):
                return _results.encode_result(value, is_marked=True)
        return payload

    def decode(self, payload: bytes) -> Any:
        try:
            is_declared = self._codec is not None and not _results.is_marked(payload)
            return (
                self._codec.decode(payload)
                if self._codec and is_declared
                else _results.decode_result(payload)
            )
        except CODEC_ERRORS as error:
            raise ItemUnreadable(f"the result of '{self.name}' can't be decoded: {error}") from None


class Attempt:
    """One execution of an action. The thread of the handlers creates and cancels it."""

    def __init__(self, host: "Host", action: Action, execute: list[Any]) -> None:
        self.run: int = execute[1]
        self.number: int = execute[3]
        self.traceparent: str | None = execute[5] if len(execute) > 5 else None
        self._host = host
        self._action = action
        self._ids = execute[1:4]
        self._arguments = execute[4:5] if action.takes_key else []
        self._is_cancelled = False
        self._has_ended = False
        self._thread: threading.Thread | None = None
        real_loop().call_soon_threadsafe(self._begin)

    def cancel(self) -> None:
        if not self._has_ended and not self._is_cancelled:
            self._is_cancelled = True
            real_loop().call_soon_threadsafe(self._abandon)

    def emit(self, output: str, payload: bytes) -> None:
        """Sends a chunk from any thread. The node ignores those of an attempt that has ended."""
        self._host.link.send(["chunk", *self._ids, output, payload])

    def _begin(self) -> None:
        context = self._action.context.copy()
        context.run(ATTEMPT.set, self)
        self._task = asyncio.get_running_loop().create_task(self._execute(), context=context)

    def _abandon(self) -> None:
        self._task.cancel()
        asyncio.get_running_loop().call_later(_ABANDONED_SECONDS_MAX, self._check_ended)

    def _check_ended(self) -> None:
        if not self._task.done() or (self._thread and self._thread.is_alive()):
            why = f"the action '{self._action.name}' still runs {_ABANDONED_SECONDS_MAX} s after its end"
            self._host.link.send(["retire", why])

    async def _execute(self) -> None:
        try:
            value = await self._call()
        except BaseException as error:
            if self._is_cancelled:
                return
            outcome = self._failure(_traces.decisive(error))
        else:
            try:
                outcome = ["ok", self._action.encode(value)]
            except Exception as error:
                outcome = ["unwritable", encodable(error)]
        self._has_ended = True
        self._host.link.send(["executed", *self._ids, outcome])

    async def _call(self) -> Any:
        function = self._action.function
        if inspect.iscoroutinefunction(function):
            return await function(*self._arguments)
        ended: asyncio.Future[tuple[Any, BaseException | None]] = asyncio.get_running_loop().create_future()
        # A pool would let hanging actions starve the others, and would keep the process from exiting.
        context = contextvars.copy_context()
        self._thread = threading.Thread(target=context.run, args=(self._call_in_thread, ended), daemon=True)
        self._thread.start()
        value, error = await ended
        if error is not None:
            raise error
        # A lambda that calls an `async def`.
        return await value if inspect.isawaitable(value) else value

    def _call_in_thread(self, ended: asyncio.Future[Any]) -> None:
        result: tuple[Any, BaseException | None]
        try:
            result = (self._action.function(*self._arguments), None)
        except BaseException as error:
            result = (None, error)
        ended.get_loop().call_soon_threadsafe(lambda: None if ended.done() else ended.set_result(result))

    def _failure(self, error: BaseException) -> list[Any]:
        if not isinstance(error, _MISTAKES):
            return ["refused", error_to_wire(self._refusal(error))]
        self._host.on_exception(error)
        return [
            "exception",
            f"in the action '{self._action.name}': {_traces.summary(error)}",
            _traces.trace(error),
        ]

    def _refusal(self, error: BaseException) -> CallError:
        if isinstance(error, CallError):
            return error
        text = f"the action '{self._action.name}' has failed: {_traces.summary(error)}"
        logging.getLogger("afdg").warning("the action '%s' has failed", self._action.name, exc_info=error)
        self._host.on_action_exception(error)
        return Refused("ACTION_FAILED", text, code=Code.ABORTED)


def when_responsive(callback: Callable[[], None]) -> None:
    """Calls back once the loop of the actions responds, so that a ping also finds a blocked loop."""
    if _loop is None:
        callback()
    else:
        _loop.call_soon_threadsafe(callback)


def real_loop() -> asyncio.AbstractEventLoop:
    """Returns the one loop of all actions, to which shared HTTP clients bind their connections."""
    global _loop
    with _loop_lock:
        if _loop is None:
            _loop = asyncio.new_event_loop()
            threading.Thread(target=_serve, args=(_loop,), name="afdg-actions", daemon=True).start()
        return _loop


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    asyncio.set_event_loop(loop)
    while True:
        # asyncio lets these exceptions of a task end the loop.
        with contextlib.suppress(SystemExit, KeyboardInterrupt):
            loop.run_forever()


def _signature(function: Callable[..., Any]) -> inspect.Signature:
    try:
        return inspect.signature(function, eval_str=True)
    except (NameError, AttributeError):
        return inspect.signature(function).replace(return_annotation=Any)
    except (TypeError, ValueError):
        # Some built-in functions, such as `time.time`, have no signature.
        return inspect.Signature()


def _needs_argument(parameter: inspect.Parameter) -> bool:
    is_positional = parameter.kind not in (parameter.KEYWORD_ONLY, parameter.VAR_KEYWORD)
    return is_positional and parameter.default is parameter.empty


def _result_type(annotation: Any) -> Any:
    if get_origin(annotation) in (collections.abc.Awaitable, collections.abc.Coroutine):
        return get_args(annotation)[-1]
    return Any if annotation is inspect.Signature.empty else annotation


def _has_changed(value: Any, read: Any) -> bool:
    """Returns `True` if a declared type has lost something, and not just converted the items of a list."""
    if isinstance(value, list | tuple) and isinstance(read, list | tuple) and len(value) == len(read):
        return any(map(_has_changed, value, read))
    given = [getattr(own, "model_fields_set", None) for own in (value, read)]
    return not _results.is_plain(value) and (not is_equal(value, read) or given[0] != given[1])


def _is_mock(value: object) -> bool:
    mock = sys.modules.get("unittest.mock")
    return mock is not None and isinstance(value, mock.NonCallableMock)
