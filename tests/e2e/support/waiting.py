"""Waits for conditions, and reports durations."""

import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

# Time limit for everything that a test waits for.
SECONDS_MAX = 90
PAUSE_SECONDS = 0.5


def wait_until(
    what: str,
    condition: Callable[[], object],
    seconds: float = SECONDS_MAX,
    pause_seconds: float = PAUSE_SECONDS,
) -> None:
    give_up = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > give_up:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(pause_seconds)


def wait_for_ready_file(process: subprocess.Popen[Any], file: Path, seconds: float = SECONDS_MAX) -> Any:
    """Waits for a development grid that was started with `--ready-file`, and returns the file's content."""

    def is_ready() -> bool:
        assert process.poll() is None, "the grid has exited"
        return file.exists() and file.read_text().rstrip().endswith("}")

    wait_until("the grid is ready", is_ready, seconds, pause_seconds=0.1)
    return json.loads(file.read_text())


@contextlib.contextmanager
def timed(what: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - began:.1f} s")
