"""Subscriptions, indexes and SQL with the retail example, under faults."""

import pytest

from check_streams import PARTS, WITH_CDNOW
from support import cdnow, tools

# Includes a release build of the earlier commit.
LONG_SECONDS_MAX = 3_600
# The last commit with format version 10.
EARLIER = "9ed9041c"


@pytest.fixture
def duckdb():
    tools.duckdb()


def test_short_forms(check, afdg, duckdb):
    check("check_streams.py", "--afdg", afdg)


@pytest.mark.long
@pytest.mark.timeout(LONG_SECONDS_MAX, func_only=True)
@pytest.mark.parametrize("part", PARTS)
def test_full_form(check, afdg, part):
    if part in WITH_CDNOW and not cdnow.is_given():
        pytest.skip(cdnow.MISSING)
    options = [f"--earlier={EARLIER}"] if part == "upgrade" else []
    check("check_streams.py", "--afdg", afdg, "--full", *options, part)
