"""The process `afdg test-grid`, for which a test acts as the worker."""

import asyncio
import contextlib
import os
import shutil
import subprocess
import sysconfig
import threading
import weakref
from collections.abc import Iterator
from typing import Any

from ._agent import warn_at
from ._errors import DeclarationError, error_from_wire
from ._host import Host
from ._link import Link
from ._program import Program

__tracebackhide__ = True

_EXIT_SECONDS_MAX = 5


class NotDeterministic(AssertionError):
    """The two runs of a turn differ, so the handler would misbehave when the grid runs it again."""


class GridProcess(Host):
    """Runs handlers on the calling thread while it waits for the reply to a command."""

    def __init__(self, program: Program, arguments: list[str], *, raises: bool) -> None:
        command = [find_program(), "test-grid", *arguments]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        assert process.stdin and process.stdout
        super().__init__(program, Link(process.stdout.fileno(), process.stdin.fileno()))
        self._stop = weakref.finalize(self, _stop, process, self.link)
        self._raises = raises
        self._busy = threading.Lock()
        self._reply: list[Any] | None = None
        self._defects: list[BaseException] = []
        self._action_exception: BaseException | None = None
        reply = self._exchange(["hello", program.hello()])
        if reply[0] == "failed":
            self.close()
            raise DeclarationError(reply[1])
        try:
            program.hooks.start()
        except BaseException:
            self.close()
            raise

    def command(self, *command: Any) -> Any:
        """Returns a command's value. Raises its error, or the first defect of a handler meanwhile."""
        if not self._busy.acquire(blocking=False):
            raise RuntimeError(
                "the TestGrid is running a command, so its handlers, actions and other threads can't use it"
            )
        try:
            self._defects, self._action_exception = [], None
            is_ok, value = self._exchange(["command", *command])[1][:2]
        finally:
            self._busy.release()
        if self._defects:
            raise self._defects[0]
        if not is_ok:
            error = error_from_wire(value)
            raise error from (self._action_exception if error.reason == "ACTION_FAILED" else None)
        return value

    def close(self) -> None:
        self._stop()
        with _outside_of_task():
            self.drop_all()
        self.program.hooks.stop()

    def handle(self, message: list[Any]) -> None:
        if message[0] in ("ready", "failed", "reply"):
            self._reply = message
        elif message[0] == "defect":
            self._defects.append(NotDeterministic(message[1]))
        else:
            super().handle(message)

    def warn(self, text: str, file: str, line: int) -> None:
        warn_at(text, file, line)

    def on_exception(self, error: BaseException) -> None:
        if self._raises:
            self._defects.append(error)

    def on_action_exception(self, error: BaseException) -> None:
        self._action_exception = error

    def _exchange(self, message: list[Any]) -> list[Any]:
        if not self._stop.alive:
            raise RuntimeError("the TestGrid is closed")
        self.link.send(message)
        try:
            with _outside_of_task():
                while self._reply is None:
                    if not self.serve_frame():
                        raise RuntimeError("'afdg test-grid' has ended; see its standard error")
        except BaseException:
            # The next command would get this one's reply.
            self.close()
            raise
        reply, self._reply = self._reply, None
        return reply


@contextlib.contextmanager
def _outside_of_task() -> Iterator[None]:
    """Lets handlers run within an async test. From Python 3.14 on, a thread has only one current task."""
    loop = asyncio._get_running_loop()
    task = loop and asyncio.current_task(loop)
    if loop and task:
        asyncio._leave_task(loop, task)
    try:
        yield
    finally:
        if loop and task:
            asyncio._enter_task(loop, task)


def find_program() -> str:
    if named := os.environ.get("AFDG_PROGRAM"):
        if found := shutil.which(named):
            return found
        raise FileNotFoundError(f"AFDG_PROGRAM names {named!r}, which is no executable file")
    schemes = (sysconfig.get_default_scheme(), sysconfig.get_preferred_scheme("user"))
    scripts = os.pathsep.join(sysconfig.get_path("scripts", scheme) for scheme in schemes)
    if found := shutil.which("afdg", path=scripts) or shutil.which("afdg"):
        return found
    raise FileNotFoundError(
        "a TestGrid needs the program 'afdg'; install the wheel for this platform, or set AFDG_PROGRAM"
    )


def _stop(process: "subprocess.Popen[bytes]", link: Link) -> None:
    link.detach()
    for pipe in (process.stdin, process.stdout):
        if pipe:
            pipe.close()
    try:
        process.wait(_EXIT_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
