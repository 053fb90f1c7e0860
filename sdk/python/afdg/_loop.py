"""The event loop of one run. It has no timers, sockets or threads, so its order never depends on timing."""

import asyncio
import contextvars
import logging
from collections import deque
from collections.abc import Callable
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, NoReturn

from ._overlap import Overlap
from ._traces import current_traceback

ADVICE = "a handler can await only its context, so do this in an action: await self.ctx.run(name, function)"

# Rounds of cancellation for tasks that catch it and wait again.
_CANCELS_MAX = 8

_OUTSIDE = {
    "a timer, as asyncio.sleep and asyncio.timeout do (use ctx.sleep, also as a task in asyncio.wait)": (
        "call_at call_later"
    ),
    "a thread": "run_in_executor set_default_executor",
    "a subprocess": "subprocess_exec subprocess_shell",
    "signals": "add_signal_handler remove_signal_handler",
    "its own event loop": "run_forever run_until_complete stop",
    "the network or a pipe": (
        "add_reader add_writer connect_accepted_socket connect_read_pipe connect_write_pipe "
        "create_connection create_datagram_endpoint create_server create_unix_connection create_unix_server "
        "getaddrinfo getnameinfo sendfile sock_accept sock_connect sock_recv sock_recv_into sock_recvfrom "
        "sock_recvfrom_into sock_sendall sock_sendfile sock_sendto start_tls"
    ),
}

if TYPE_CHECKING:
    # The stubs make every method abstract. At run time, the base class has defaults.
    class _Base: ...
else:
    _Base = asyncio.AbstractEventLoop


class _Forbidden(BaseException):
    """Unwinds a handler that has awaited the outside world. Retry loops catch only `Exception`."""


class _Handle:
    __slots__ = ("args", "callback", "context")

    callback: Callable[..., object] | None
    args: tuple[Any, ...]
    context: contextvars.Context

    def cancel(self) -> None:
        self.callback = None

    def cancelled(self) -> bool:
        return self.callback is None


class _Task(asyncio.Task[Any]):
    """asyncio keeps tasks in sets, whose order would otherwise depend on addresses in memory."""

    def __init__(self, coroutine: Any, loop: Any, digest: int, **options: Any) -> None:
        self._digest = digest
        super().__init__(coroutine, loop=loop, **options)

    def __hash__(self) -> int:
        return self._digest


class Loop(_Base):
    """Runs callbacks in the order in which they were scheduled. That suffices for tasks, locks and queues."""

    defect: BaseException | None = None
    """Fails the turn, even if the handler has caught its exception."""
    now_ms = 0
    seed = b""
    overlap: Overlap | None = None
    """Absent until it is needed, and if the node answers each round as a whole."""

    def __init__(self) -> None:
        self.ready: deque[_Handle] = deque()
        self.tasks: list[asyncio.Task[Any]] = []

    def drain(self) -> None:
        """Runs callbacks until all tasks wait."""
        outer, ready = asyncio._get_running_loop(), self.ready
        asyncio._set_running_loop(self)  # type: ignore[arg-type]
        try:
            while ready:
                handle = ready.popleft()
                if handle.callback is not None:
                    try:
                        handle.context.run(handle.callback, *handle.args)
                    except (Exception, SystemExit, _Forbidden) as error:
                        self.defect = self.defect or error
        finally:
            asyncio._set_running_loop(outer)

    def cancel_tasks(self) -> None:
        """Runs the tasks' `finally` blocks now, instead of whenever the garbage collector finds them."""
        for _ in range(_CANCELS_MAX):
            # A list, because `any` would stop at the first task.
            if not [task for task in self.tasks if task.cancel()]:
                break
            self.drain()
        self.tasks = []

    def call_soon(
        self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> _Handle:
        handle = _Handle()
        handle.callback, handle.args = callback, args
        handle.context = contextvars.copy_context() if context is None else context
        if not (
            args
            and self.overlap
            and self.overlap.holds(callback, args[0], partial(self.ready.append, handle))
        ):
            self.ready.append(handle)
        return handle

    def call_soon_threadsafe(self, *args: Any, **options: Any) -> _Handle:
        """Ignores the callback. A task that needs it never continues, which the run reports."""
        return _Handle()

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)  # type: ignore[arg-type]

    def create_task(self, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any]
        if self.tasks:
            # The seed spreads the tasks of all runs over asyncio's own set.
            task = _Task(coroutine, self, hash((int.from_bytes(self.seed), len(self.tasks))), **options)
        else:
            task = asyncio.Task(coroutine, loop=self, **options)  # type: ignore[arg-type]
        self.tasks.append(task)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if self.defect is None:
            logging.getLogger("afdg").error("%s", context["message"], exc_info=context.get("exception"))

    def time(self) -> float:
        return self.now_ms / 1000

    def get_debug(self) -> bool:
        return False

    def get_task_factory(self) -> None:
        return None

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False


def _forbidden(what: str) -> Callable[..., NoReturn]:
    def refuse(loop: Loop, *args: Any, **options: Any) -> NoReturn:
        text = f"the handler has used {what}; {ADVICE}"
        loop.defect = loop.defect or RuntimeError(text).with_traceback(current_traceback(Loop.drain.__code__))
        raise _Forbidden(text)

    return refuse


for _what, _names in _OUTSIDE.items():
    for _name in _names.split():
        setattr(Loop, _name, _forbidden(_what))


def _in_order(as_completed: Callable[..., Any]) -> Callable[..., Any]:
    """`asyncio.as_completed` would start coroutines in the order of their addresses in memory."""

    @wraps(as_completed)
    def ordered(fs: Any, **options: Any) -> Any:
        is_handlers = isinstance(asyncio._get_running_loop(), Loop)
        if is_handlers and not (asyncio.isfuture(fs) or asyncio.iscoroutine(fs)):
            fs = [asyncio.ensure_future(one) for one in dict.fromkeys(fs)]
        return as_completed(fs, **options)

    return ordered


asyncio.as_completed = asyncio.tasks.as_completed = _in_order(asyncio.as_completed)
