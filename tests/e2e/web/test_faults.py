"""Streams survive a killed leader, a split and restarts of their extension, without a gap or a repetition."""

import concurrent.futures
import contextlib
import itertools
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from support.grid import REASON, SERVERS, Grid
from support.waiting import SECONDS_MAX
from web.grid import SHOW, create_grid, open_channel, running, url_of
from web.show import Show
from web.watchers import Curl, Grpcio, Node, Watcher, path_of

# The watchers' extension. Changes use the other one, so they continue while this one is down.
EXTENSION = "extension-2"
CHANGE_PAUSE_SECONDS = 0.02
# Changes between two faults.
CHANGES = 20
# Longer than the `retry` of server-sent events, so that each client finds the extension absent.
DOWN_SECONDS = 3


@pytest.mark.release
def test_streams_miss_nothing_during_faults(afdg: Path) -> None:
    with running(create_grid(afdg, servers=[*SERVERS, EXTENSION])) as grid:
        # Otherwise, the catalog would undo the split.
        grid.output("cluster", "set", "regions_per_node=0", REASON)
        show = Show(grid, key_that_a_split_shifts(grid))
        with open_channel(grid, EXTENSION) as channel:
            resuming = [
                Node(grid, "event-source", "event-source", url_of(grid, path_of(show), EXTENSION)),
                Node(grid, "package", "event-source-package", url_of(grid, path_of(show), EXTENSION)),
                Node(grid, "connect", "connect", url_of(grid, "", EXTENSION), show.key),
                Grpcio(grid, channel, show),
            ]
            watchers = [*resuming, Curl(grid, "curl", path_of(show), extension=EXTENSION)]
            for fault in [kill_the_leader, split_the_region]:
                with changing(grid, show, watchers):
                    fault(grid, show)
                for watcher in watchers:
                    assert len(watcher.all_of("open")) == 1, (
                        f"{fault.__name__} has interrupted {watcher.name}"
                    )
            grid.kill("curl")
            for is_orderly in [True, False]:
                with changing(grid, show, resuming):
                    restart_the_extension(grid, show, is_orderly)


@contextlib.contextmanager
def changing(grid: Grid, show: Show, watchers: list[Watcher]) -> Iterator[None]:
    """Changes the show before, during and after a fault. Then all watchers must have exactly its changes."""
    stop = threading.Event()

    def keep_changing() -> None:
        while not stop.wait(CHANGE_PAUSE_SECONDS):
            show.change()

    for watcher in watchers:
        watcher.wait_for("open")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        changer = pool.submit(keep_changing)
        try:
            wait_for_changes(grid, show)
            yield
            wait_for_changes(grid, show)
        finally:
            stop.set()
            changer.result()
    for watcher in watchers:
        watcher.expect(show.changes)


def kill_the_leader(grid: Grid, show: Show) -> None:
    leader = describe(grid, show.key)["leader_name"]
    grid.kill(leader)
    wait_for_changes(grid, show)
    grid.start(leader)


def split_the_region(grid: Grid, show: Show) -> None:
    region = str(describe(grid, show.key)["region"])
    # The catalog refuses a split while a node is suspect.
    grid.wait("a split is possible", lambda: grid.run("region", "split", region, "--dry-run"))
    new = grid.json("region", "split", region, "--wait", REASON)["new_region"]
    assert describe(grid, show.key)["region"] == new, "the split has not shifted the show"


def restart_the_extension(grid: Grid, show: Show, is_orderly: bool) -> None:
    if is_orderly:
        grid.running[EXTENSION].terminate()
        assert grid.running[EXTENSION].wait(SECONDS_MAX) == 0
    grid.kill(EXTENSION)
    time.sleep(DOWN_SECONDS)
    wait_for_changes(grid, show)
    grid.start(EXTENSION)


def wait_for_changes(grid: Grid, show: Show) -> None:
    wanted = len(show.changes) + CHANGES
    grid.wait(f"the show has {wanted} changes", lambda: len(show.changes) >= wanted)


def key_that_a_split_shifts(grid: Grid) -> str:
    """A split shifts the upper half of the slots."""
    [region] = grid.json("region", "list")
    slot_min = region["slots"][-1]["last"] * 3 // 4
    keys = (f"faults-{number}" for number in itertools.count())
    return next(key for key in keys if describe(grid, key)["slot"] >= slot_min)


def describe(grid: Grid, key: str) -> Any:
    return grid.json("agent", "describe", f"{SHOW}/{key}")
