"""Serves the node's messages: starts and resumes runs, and executes their actions."""

import logging
from time import monotonic
from typing import Any

from ._actions import Attempt, when_responsive
from ._check import check_item, check_promise
from ._codec import CODEC_ERRORS
from ._context import Context
from ._errors import encodable
from ._link import Link
from ._program import Program
from ._run import Run

# Within a long frame, finished turns wait at most this long for the others.
_FLUSH_SECONDS = 0.02


class Host:
    """The part that a worker and a test have in common."""

    def __init__(self, program: Program, link: Link) -> None:
        self.program = program
        self.link = link
        self._runs: dict[int, Run] = {}
        self._warned: set[tuple[str, int]] = set()

    def serve_frame(self) -> bool:
        """Waits for a frame and handles it. Returns `False` once the link is closed."""
        messages = self.link.receive()
        if messages is None:
            return False
        flush_at = monotonic() + _FLUSH_SECONDS
        for message in messages:
            if message[0] == "start":
                self._start(message)
            else:
                self.handle(message)
            if monotonic() > flush_at:
                self.link.flush()
                flush_at = monotonic() + _FLUSH_SECONDS
        self.link.flush()
        return True

    def handle(self, message: list[Any]) -> None:
        name = message[0]
        if name == "ping":
            when_responsive(lambda: self.link.send(["pong"]))
        elif name == "check":
            self._check(*message[1:6])
        elif name in ("results", "execute", "cancel", "drop") and (run := self._runs.get(message[1])):
            self._continue(run, message)

    def forget(self, run: Run) -> None:
        self._runs.pop(run.number, None)
        for action in run.actions:
            for attempt in action.attempts.values():
                attempt.cancel()
            # Both refer to each other, and to the author's data, which need not wait for a collection.
            action.attempts.clear()
        run.actions.clear()
        run.requests.clear()

    def drop_all(self) -> None:
        for run in list(self._runs.values()):
            run.drop()

    def warn(self, text: str, file: str, line: int) -> None:
        """Reports a probable mistake, once for each line."""
        if (file, line) not in self._warned:
            self._warned.add((file, line))
            logging.getLogger("afdg").warning("%s:%s: %s", file, line, text)

    def on_exception(self, error: BaseException) -> None:
        """Called with the exception that fails a turn."""

    def on_action_exception(self, error: BaseException) -> None:
        """Called with the exception of an attempt, on the thread of the actions."""

    def _start(self, message: list[Any]) -> None:
        method, hosted = self.program.handlers[message[2]]
        assert hosted is not None, f"the node has started {method.place}, which is not hosted"
        run = self._runs[message[1]] = Run(self, message, method, hosted)
        try:
            try:
                arguments = method.decode_request(message[7])
            except CODEC_ERRORS as error:
                return run.end(["malformed", encodable(error)])
            agent = hosted.cls()
            agent.ctx = Context(run)
            run.create_task(getattr(agent, method.attribute)(**arguments))
        except (Exception, SystemExit) as error:
            return run.fail(error)
        return run.begin()

    def _continue(self, run: Run, message: list[Any]) -> None:
        name = message[0]
        if name == "results":
            run.resume(message[2], message[3], message[4] if len(message) > 4 else [])
        elif name == "drop":
            run.drop()
        elif name == "execute":
            action = run.actions[message[2]]
            action.attempts[message[3]] = Attempt(self, action, message)
        elif attempt := run.actions[message[2]].attempts.pop(message[3], None):
            attempt.cancel()

    def _check(self, number: int, type_id: int, kind: str, index: int, value: bytes) -> None:
        hosted = self.program.hosted[type_id]
        if kind == "item":
            result = check_item(hosted.entities[index]._items.codec, value)
        else:
            result = check_promise(hosted.promises[index]._items.codec, value)
        self.link.queue(["checked", number, *result])
