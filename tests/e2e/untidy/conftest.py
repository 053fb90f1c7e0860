"""One grid for the tests of this folder, which knows a schema registry."""

from collections.abc import Iterator

import pytest

from support.grid import NODES, Grid
from untidy.grid import create_grid
from untidy.registry import Registry


@pytest.fixture(scope="package")
def registry() -> Iterator[Registry]:
    with Registry().running() as running:
        yield running


@pytest.fixture(scope="package")
def shared_grid(afdg, python_sdk, registry) -> Iterator[Grid]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AFDG_PYTHON", str(python_sdk))
        grid = create_grid(afdg)
        grid.configure(*NODES, schema_registry=registry.url)
        with grid:
            grid.wait_for_newest_format()
            yield grid


@pytest.fixture
def grid(shared_grid, duckdb, scratch) -> Iterator[Grid]:
    yield shared_grid
    shared_grid.remove_clients()
    shared_grid.check_logs()
