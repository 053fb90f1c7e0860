"""The SDKs that the programs of all tests use, and the grid of the tests of workflows."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.tokens import jwt
from workers.flows import Flows
from workers.grid import check_nothing_is_left
from workers.public import TOKEN_SECONDS
from workers.writers import Writers


@pytest.fixture(autouse=True)
def sdks(python_sdk: Path, node_sdk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AFDG_PYTHON", str(python_sdk))


@pytest.fixture
def flows(afdg: Path, scratch: Path) -> Iterator[Flows]:
    with Flows(afdg, scratch / "project").running() as running:
        yield running
        check_nothing_is_left(running.grid)


@pytest.fixture
def writers(afdg: Path, scratch: Path) -> Iterator[Writers]:
    with Writers(afdg, scratch / "project").running() as running:
        yield running
        check_nothing_is_left(running.grid)


@pytest.fixture
def as_administrator(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gives commands the identity that `PublicGrid` makes its administrator."""
    monkeypatch.setenv("AFDG_TOKEN", jwt(TOKEN_SECONDS, "admin"))
