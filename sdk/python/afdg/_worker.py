"""The worker of `worker/protocol.md`. A region node starts it as `python -P -m afdg._worker FILE`."""

import contextlib
import gc
import logging
import os
import signal
import site
import stat
import sys
from typing import NoReturn

from . import _traces
from ._actions import ATTEMPT
from ._agent import DECLARED
from ._errors import DeclarationError, encodable
from ._host import Host
from ._link import Link
from ._loading import load
from ._program import Program
from ._run import running

_LOG_CHARACTERS_MAX = 64 * 1024
_LEVELS = ((logging.ERROR, "error"), (logging.WARNING, "warn"), (logging.INFO, "info"))


class _NodeLog(logging.Handler):
    """Passes log records to the node, which adds the agent and the message id of their run."""

    def __init__(self, link: Link) -> None:
        super().__init__()
        self._link = link

    def emit(self, record: logging.LogRecord) -> None:
        run, attempt = running(), ATTEMPT.get(None)
        number = run.number if run else attempt.run if attempt else None
        level = next((name for least, name in _LEVELS if record.levelno >= least), "debug")
        try:
            text, trace = record.getMessage(), record.stack_info or ""
            if record.exc_info and (error := record.exc_info[1]):
                text, trace = f"{text}: {_traces.summary(error)}", _traces.trace(error)
            # At once, so that a handler that hangs or crashes loses no line.
            message = ["log", number, level, encodable(text[:_LOG_CHARACTERS_MAX])]
            self._link.send([*message, encodable(trace)] if trace else message)
        except Exception:
            self.handleError(record)


def main() -> NoReturn:
    if len(sys.argv) < 2 or not stat.S_ISSOCK(os.fstat(0).st_mode):
        sys.exit("a region node starts this module; run 'afdg dev FILE' instead")
    # Unlike SIG_IGN, a handler is not inherited by subprocesses.
    signal.signal(signal.SIGINT, lambda number, frame: None)
    link = _take_socket()
    try:
        if "--site" in sys.argv[2:]:
            _add_site(sys.argv[sys.argv.index("--site", 2) + 1])
        program = _load_program(sys.argv[1])
        if "--no-hooks" not in sys.argv[2:]:
            program.hooks.start()
        link.send(["hello", program.hello()])
    except BaseException as error:
        link.send(["failed", _failure(error)])
        _exit(1)
    root = logging.getLogger()
    if not root.handlers and root.level == logging.WARNING:
        root.setLevel(logging.INFO)
    root.addHandler(handler := _NodeLog(link))
    os.register_at_fork(after_in_child=lambda: root.removeHandler(handler))
    # Collections then skip the modules' objects.
    gc.freeze()
    host = Host(program, link)
    try:
        while host.serve_frame():
            pass
    except BaseException:
        sys.excepthook(*sys.exc_info())
        _exit(1)
    # The node no longer reads the socket, but still logs what is printed.
    root.removeHandler(handler)
    logging.basicConfig()
    program.hooks.stop()
    _exit(0)


def _take_socket() -> Link:
    """Moves the socket to a descriptor that neither `input()` nor a child process can disturb."""
    socket, null = os.dup(0), os.open(os.devnull, os.O_RDWR)
    os.dup2(null, 0)
    os.set_blocking(socket, True)
    os.register_at_fork(after_in_child=lambda: os.dup2(null, socket, inheritable=False))
    return Link(socket, socket)


def _add_site(folder: str) -> None:
    """Puts the packages of a deployed release before those of the node, and behind the standard library."""
    known = len(sys.path)
    position = next((index for index, path in enumerate(sys.path) if "-packages" in path), known)
    site.addsitedir(folder)
    sys.path[position:] = sys.path[known:] + sys.path[position:known]


def _load_program(file: str) -> Program:
    load(file)
    hosted = [agent_type.cls for agent_type in DECLARED if not agent_type.is_remote]
    if not hosted:
        raise DeclarationError(
            'the file declares no agent type; decorate a subclass of afdg.Agent with @afdg.agent("a.v1.Name")'
        )
    program = Program(hosted)
    program.check_called()
    return program


def _failure(error: BaseException) -> str:
    lines = [encodable(error) if isinstance(error, DeclarationError) else _traces.summary(error)]
    if isinstance(error, SyntaxError) and error.text:
        lines.append(encodable(f"{error.filename}:{error.lineno}: {error.text.strip()}"))
    top = (getattr(error, "name", None) or "").partition(".")[0]
    if isinstance(error, ImportError) and top in sys.stdlib_module_names and os.path.exists(f"{top}.py"):
        lines[0] += f"; your {top}.py has the name of a module of Python, so write 'from .{top} import ..'"
    elif isinstance(error, ModuleNotFoundError) and "--site" in sys.argv[2:]:
        lines[0] += "; the release has neither such a file nor such a package in its lock file"
    elif isinstance(error, ModuleNotFoundError):
        lines[0] += f"; install it for {sys.executable}, or name another interpreter in AFDG_PYTHON"
    return "\n  ".join([*lines, *_traces.trace(error).splitlines()])


def _exit(code: int) -> NoReturn:
    """Exits without waiting for the author's threads. The node ends the rest of the process group."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            stream.flush()
    os._exit(code)


if __name__ == "__main__":
    main()
