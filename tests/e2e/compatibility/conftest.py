"""Runs each test that asks for `release` once for every release."""

import pytest

from compatibility.release import RELEASES, Release

NAMES = sorted(folder.name for folder in RELEASES.iterdir() if folder.is_dir())
# Without parameters, pytest would skip the tests.
assert NAMES, f"{RELEASES} has no release"


@pytest.fixture(params=NAMES)
def release(request):
    return Release(RELEASES / request.param)
