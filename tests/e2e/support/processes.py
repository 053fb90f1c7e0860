"""Ends the processes that a test has started, including daemons and the children of killed processes."""

import contextlib
import ctypes
import subprocess
from collections.abc import Iterator

import psutil

# See prctl(2).
PR_SET_CHILD_SUBREAPER = 36
EXIT_SECONDS_MAX = 30


@contextlib.contextmanager
def no_survivors() -> Iterator[None]:
    """Kills all descendants of this process at the end, except those of the children that it already has."""
    # Orphans then become children of this process, instead of init.
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "can't become a subreaper")
    own = psutil.Process()
    earlier = set(own.children())
    try:
        yield
    finally:
        # Each round turns the next generation into children.
        while children := set(own.children()) - earlier:
            for child in children:
                with contextlib.suppress(psutil.NoSuchProcess):
                    child.kill()
            _, alive = psutil.wait_procs(children, EXIT_SECONDS_MAX)
            if alive:
                raise RuntimeError(f"these processes have survived SIGKILL: {alive}")


def wait_for_exit(process: subprocess.Popen[bytes], seconds: float) -> int | None:
    """Returns the exit code, or `None` if the process still runs after this time."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(seconds)
    return process.returncode


def is_alive(process: psutil.Process) -> bool:
    try:
        return bool(process.is_running() and process.status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


def kill_descendants() -> None:
    for process in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
