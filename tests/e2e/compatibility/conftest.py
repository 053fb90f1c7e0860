"""Runs each test that asks for `release` once for every release. `later_release` omits the first."""

import pytest

from support.release import FIRST, RELEASES, Release

NAMES = sorted(folder.name for folder in RELEASES.iterdir() if folder.is_dir())
# Without parameters, pytest would skip the tests.
assert NAMES, f"{RELEASES} has no release"
WITH_APP = [name for name in NAMES if Release(RELEASES / name).app_data.file.exists()]
assert WITH_APP, f"{RELEASES} has no release with an app"
WITH_TRANSACTIONS = [name for name in NAMES if Release(RELEASES / name).open_transactions.file.exists()]
assert WITH_TRANSACTIONS, f"{RELEASES} has no release with transactions"


@pytest.fixture(params=NAMES)
def release(request):
    return Release(RELEASES / request.param)


@pytest.fixture(params=[name for name in NAMES if name != FIRST])
def later_release(request):
    return Release(RELEASES / request.param)


@pytest.fixture(params=[name for name in NAMES if Release(RELEASES / name).exports.exists()])
def release_with_packages(request):
    return Release(RELEASES / request.param)


@pytest.fixture(params=WITH_APP)
def release_with_app(request):
    return Release(RELEASES / request.param)


@pytest.fixture(params=WITH_TRANSACTIONS)
def release_with_transactions(request):
    return Release(RELEASES / request.param)
