"""A test that needs the purchases of CDNOW never continues without them."""

from pathlib import Path

import pytest

from support import cdnow


def test_without_the_variable_a_test_is_skipped_with_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("AFDG_CDNOW", raising=False)
    with pytest.raises(pytest.skip.Exception, match="AFDG_CDNOW"):
        cdnow.file()


def test_a_wrong_path_fails(monkeypatch: pytest.MonkeyPatch, scratch: Path) -> None:
    monkeypatch.setenv("AFDG_CDNOW", str(scratch / "missing.csv"))
    with pytest.raises(FileNotFoundError, match="AFDG_CDNOW"):
        cdnow.file()
