"""Other calls wait neither for the time limits of faulty handlers, nor for the backlog of slow ones."""

import concurrent.futures
import itertools
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from workers.client import in_parallel
from workers.grid import create_grid
from workers.project import Project
from workers.rogues import Rogue

# More than the default, so that a busy machine can start all spare workers before the first kill.
HANG_SECONDS = 30
# Unlike a loop, it takes no processor.
BLOCK = "block-ms"
FOREVER_MS = 3_600_000
# More than there are spare workers, and more than there may be silent shared ones.
CROWD = 8


class Scene:
    def __init__(self, rogue: Rogue, pool: concurrent.futures.Executor) -> None:
        self.rogue, self._pool, self._numbers = rogue, pool, itertools.count()

    def begin(self, act: str = BLOCK, milliseconds: int = FOREVER_MS) -> concurrent.futures.Future[str]:
        """Begins a faulty or slow call."""
        return self._pool.submit(self.rogue.do, act, argument=milliseconds)

    def until_blocked(self) -> None:
        """Waits until a call of another type is left unanswered."""

        def is_blocked() -> bool:
            return bool(concurrent.futures.wait([self._pool.submit(self.count)], timeout=0.3).not_done)

        self.rogue.grid.wait("the worker is blocked", is_blocked)

    def count(self) -> float:
        """Calls another type, and returns how long that took."""
        began = time.monotonic()
        assert self.rogue.client.call(f"python.v1.Counter/{next(self._numbers)}", "Add").value == 1
        return time.monotonic() - began

    def worker(self) -> int:
        """Returns the process id of the worker that answers another type."""
        return int(self.rogue.client.call("python.v1.Counter/worker", "Worker").value)


@pytest.fixture
def scene(afdg: Path, scratch: Path) -> Iterator[Scene]:
    project = Project(afdg, scratch / "project", "rogue.py")
    flags = ["--workers=1", f"--worker-hang-ms={1_000 * HANG_SECONDS}"]
    # The faulty calls end with the grid.
    with concurrent.futures.ThreadPoolExecutor(200) as pool, create_grid(project, flags, regions=1) as grid:
        scene = Scene(Rogue(grid, project, "python"), pool)
        scene.count()
        yield scene


def test_many_faulty_turns_at_once_keep_no_other_from_a_spare(scene: Scene) -> None:
    for _ in range(CROWD):
        scene.begin()
    scene.until_blocked()
    slowest = max(in_parallel(lambda _: scene.count(), range(CROWD)))
    print(f"the slowest other call took {slowest:.1f} s")
    assert slowest < HANG_SECONDS


@pytest.mark.parametrize("act", [BLOCK, "exit-process"])
def test_a_method_that_keeps_failing_leaves_the_other_types_served(scene: Scene, act: str) -> None:
    began, times = time.monotonic(), list[float]()
    # Until the same worker answers this many calls in a row, although each follows a new faulty one.
    workers: list[int] = []
    while len(workers) < CROWD or len(set(workers[-CROWD:])) > 1:
        assert time.monotonic() - began < 2 * HANG_SECONDS, times
        scene.begin(act)
        time.sleep(0.1)
        times.append(scene.count())
        workers.append(scene.worker())
    print(f"the other calls took {', '.join(f'{seconds:.1f}' for seconds in times)} s")


def test_the_long_actions_of_a_silent_workers_turns_keep_no_spare(scene: Scene) -> None:
    scene.begin()
    scene.until_blocked()
    began = time.monotonic()
    actions = in_parallel(lambda _: scene.rogue.do(BLOCK, "thread", 5_000), range(4 * CROWD))
    took = time.monotonic() - began
    print(f"the actions took {took:.1f} s")
    assert set(actions) == {"done"} and took < HANG_SECONDS


def test_a_backlog_of_slow_turns_lets_another_type_pass(scene: Scene) -> None:
    calls = [scene.begin(milliseconds=200) for _ in range(150)]
    scene.rogue.grid.wait("all calls have arrived", lambda: sum(call.done() for call in calls) >= 10)
    took = scene.count()
    print(f"the other call took {took:.1f} s")
    assert sum(call.done() for call in calls) < len(calls) / 2
