"""A run of `afdg topic publish` whose input lasts as long as a check."""

import concurrent.futures
import contextlib
import subprocess
import threading
from collections.abc import Iterator
from typing import IO

from streams.grid import PUBLISH
from support.grid import Grid

TICK_SECONDS = 0.01
# The parts of the remaining lines that are written per tick. So lines remain even on a slow machine.
USUAL_PART, SURGE_PART = 1 / 15_000, 1 / 500
SURGE_TICKS = 50


class Publisher:
    """Publishes purchases slowly while it runs, and all remaining ones at its end."""

    def __init__(self, grid: Grid, lines: list[str]) -> None:
        self._grid, self._lines = grid, lines
        self._tick = self._surge_end = 0
        self._writing = threading.Lock()
        self.written = 0

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        process = self._grid.spawn("publisher", self._grid.command(*PUBLISH), stdin=subprocess.PIPE)
        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            feeder = pool.submit(self._feed, process.stdin, stop)
            try:
                yield
            except BaseException:
                # The feeder may be waiting for room in the pipe.
                process.kill()
                raise
            finally:
                stop.set()
        self._grid.finish("publisher")
        feeder.result()

    @contextlib.contextmanager
    def paused(self) -> Iterator[int]:
        """Yields the number of lines that the command has got."""
        with self._writing:
            yield self.written

    def surge(self) -> None:
        """Publishes a tenth of the remaining lines, over about half a second. Returns at once."""
        self._surge_end = self._tick + SURGE_TICKS

    def _feed(self, pipe: IO[str], stop: threading.Event) -> None:
        due = 0.0
        with pipe:
            while not stop.wait(TICK_SECONDS):
                due += (len(self._lines) - due) * (SURGE_PART if self._tick < self._surge_end else USUAL_PART)
                self._write(pipe, int(due))
                self._tick += 1
            self._write(pipe, len(self._lines))

    def _write(self, pipe: IO[str], end: int) -> None:
        with self._writing:
            pipe.writelines(f"{line}\n" for line in self._lines[self.written : end])
            pipe.flush()
            self.written = end
