"""Runs each test that asks for `release` once for every release whose programs are supported."""

import pytest

from support.release import RELEASES, Release

SUPPORTED = sorted(file.parent.name for file in RELEASES.glob("*/interface.txt"))
# Without parameters, pytest would skip the tests.
assert SUPPORTED, f"{RELEASES} has no release"


@pytest.fixture(params=SUPPORTED)
def release(request):
    return Release(RELEASES / request.param)
