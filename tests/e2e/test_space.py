"""Disk space after deletions."""

import pytest

# Each check waits up to three times for a step that may take ten minutes.
pytestmark = pytest.mark.timeout(2_400, func_only=True)


@pytest.mark.release
def test_full_disks_regain_the_space_of_deleted_agents(check, afdg):
    # With three regions, a quick deletion of more than 40 % can need an operator: see ADR 0037.
    check("check_space.py", "--afdg", afdg, "--tenths=3", "full")


@pytest.mark.long
def test_large_disks_regain_the_space_of_deleted_agents(check, afdg):
    check("check_space.py", "--afdg", afdg, "large")
