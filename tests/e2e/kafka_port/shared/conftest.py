"""The grid of this folder. It runs until the last of its tests has ended."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kafka_port.grid import check_health, running_grid
from support.grid import Grid


@pytest.fixture(scope="package")
def shared_grid(afdg: Path, full: bool) -> Iterator[Grid]:
    with running_grid(afdg, full) as grid:
        yield grid


@pytest.fixture
def grid(shared_grid: Grid, scratch: Path) -> Iterator[Grid]:
    yield shared_grid
    try:
        check_health(shared_grid)
    finally:
        shared_grid.remove_clients()
