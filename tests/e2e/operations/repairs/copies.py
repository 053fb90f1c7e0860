"""Starts nodes from earlier copies of their folders, and checks the counters afterwards."""

import shutil

from operations.repairs.grid import COUNTER, counts, lose
from support.grid import REASON, Grid


def prepare(grid: Grid) -> None:
    grid.wait_for_newest_format()
    grid.output("cluster", "set", "regions_per_node=0", REASON)


def take_copies(grid: Grid, *nodes: str) -> None:
    grid.kill(*nodes)
    for node in nodes:
        shutil.copytree(grid.folder / node, grid.folder / f"copy-of-{node}")
    grid.start(*nodes)
    grid.repeat("agent", "list")


def start_from_copies(grid: Grid, *nodes: str) -> None:
    lose(grid, *nodes)
    for node in nodes:
        (grid.folder / f"copy-of-{node}").rename(grid.folder / node)
    grid.configure(*nodes, accept_older_data=True)
    grid.start(*nodes)


def check_counters(grid: Grid, expected: dict[str, int]) -> None:
    """A listing names an agent twice if two regions serve its slot."""
    assert counts(grid) == expected
    listed = grid.output("agent", "list", "--type", COUNTER).split()
    assert sorted(listed) == sorted(counter for counter, count in expected.items() if count), listed
