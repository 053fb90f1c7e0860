"""The functions that run when a worker starts and ends."""

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, TypeAlias

from . import _traces
from ._actions import real_loop

if TYPE_CHECKING:
    from ._agent import AgentType

Hook: TypeAlias = Callable[[], object]


class Hooks:
    """The hooks of the hosted types. A function that several types name runs once."""

    def __init__(self, types: Iterable["AgentType"]) -> None:
        pairs = [(own.on_start, own.on_stop) for own in types]
        self._on_start = [hook for hook in dict.fromkeys(start for start, _ in pairs) if hook]
        self._on_stop = [hook for hook in dict.fromkeys(stop for _, stop in pairs) if hook]
        self._has_started = False

    @property
    def has_stop_hooks(self) -> bool:
        return bool(self._on_stop)

    def start(self) -> None:
        for hook in self._on_start:
            _run(hook)
        self._has_started = True

    def stop(self) -> None:
        """Runs the stop hooks in reverse order, also after one of them has failed."""
        hooks, self._has_started = self._on_stop if self._has_started else [], False
        for hook in reversed(hooks):
            try:
                _run(hook)
            except Exception as error:
                text = "a stop hook has failed: %s\n%s"
                logging.getLogger("afdg").error(text, _traces.summary(error), _traces.trace(error))


def _run(hook: Hook) -> None:
    """Awaits on the loop of the actions, to which a pool binds its connections."""

    async def finish(awaitable: Awaitable[object]) -> None:
        await awaitable

    if inspect.isawaitable(result := hook()):
        asyncio.run_coroutine_threadsafe(finish(result), real_loop()).result()
