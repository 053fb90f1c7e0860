"""Agents in Python and TypeScript, under faults and during operations."""

import pytest

from check_workers import PARTS
from support import cdnow

LONG_SECONDS_MAX = 1_800
# With a debug build, these would add too much to the default tests.
SLOW_PARTS = ["operations"]


@pytest.mark.usefixtures("python_sdk", "node_sdk")
@pytest.mark.parametrize(
    "part", [pytest.param(part, marks=[pytest.mark.release] if part in SLOW_PARTS else []) for part in PARTS]
)
def test_small_form(check, afdg, part):
    check("check_workers.py", "--afdg", afdg, part)


@pytest.mark.long
@pytest.mark.timeout(LONG_SECONDS_MAX, func_only=True)
@pytest.mark.usefixtures("python_sdk", "node_sdk")
@pytest.mark.parametrize("part", PARTS)
def test_full_form(check, afdg, part):
    if part == "purchases" and not cdnow.is_given():
        pytest.skip(cdnow.MISSING)
    check("check_workers.py", "--afdg", afdg, "--full", part)
