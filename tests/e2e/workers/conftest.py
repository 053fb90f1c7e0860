"""The SDKs that the programs of all tests use."""

from pathlib import Path

import pytest


@pytest.fixture(autouse=True)
def sdks(python_sdk: Path, node_sdk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AFDG_PYTHON", str(python_sdk))
