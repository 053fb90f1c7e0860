"""The values of the fixture `full`. A short form is usually a default test, and a full form a long one."""

from collections.abc import Callable

import pytest

# This only ends a test that hangs.
FULL_SECONDS_MAX = 3_600
LONG = [pytest.mark.long, pytest.mark.timeout(FULL_SECONDS_MAX, func_only=True)]

SHORT = pytest.param(False, id="short")
FULL = pytest.param(True, id="full", marks=LONG)

only_full = pytest.mark.parametrize("full", [FULL], indirect=True)
# For a test whose short form would add too much to the default tests, which run a development build.
short_in_release = pytest.mark.parametrize(
    "full", [pytest.param(False, id="short", marks=pytest.mark.release), FULL], indirect=True
)


def long(test: Callable[..., None]) -> Callable[..., None]:
    """Marks a long test that has one form."""
    for mark in LONG:
        test = mark(test)
    return test
