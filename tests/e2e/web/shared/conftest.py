"""The grid of this folder. It runs until the last of its tests has ended."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.grid import Grid
from web.grid import create_grid, running


@pytest.fixture(scope="package")
def shared_grid(afdg: Path) -> Iterator[Grid]:
    with running(create_grid(afdg, console=True)) as grid:
        yield grid


@pytest.fixture
def grid(shared_grid: Grid, scratch: Path) -> Iterator[Grid]:
    yield shared_grid
    shared_grid.remove_clients()
    shared_grid.check_logs()
