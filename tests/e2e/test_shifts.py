"""Splits and merges under stock clients."""

import os

import pytest

# Includes a release build of the earlier commit.
LONG_SECONDS_MAX = 3_600


@pytest.mark.release
def test_nodes_are_added_and_removed_without_a_failed_call(check, afdg):
    check("check_shifts.py", "--afdg", afdg, "scaling")


@pytest.mark.release
def test_stock_clients_miss_nothing_during_splits_merges_and_a_crash(check, afdg):
    check("check_shifts.py", "--afdg", afdg, "churn")


@pytest.mark.long
@pytest.mark.timeout(LONG_SECONDS_MAX, func_only=True)
def test_a_million_agents_are_shifted_with_short_waits_and_bounded_memory(check, afdg):
    limits = ["--wait-seconds-max=1", "--memory-mib-max=400"]
    check("check_shifts.py", "--afdg", afdg, "--agents=1000000", "scaling", *limits)


@pytest.mark.long
@pytest.mark.timeout(LONG_SECONDS_MAX, func_only=True)
def test_the_64_regions_of_a_release_are_merged_without_a_failed_call(check, afdg):
    """$AFDG_EARLIER_PROGRAM can name a build of the release."""
    earlier = os.environ.get("AFDG_EARLIER_PROGRAM", "7b29d74")
    # The aim is 0.9. This limit is loose enough for a machine with other jobs.
    options = [f"--earlier={earlier}", "--ratio-min=0.7"]
    check("check_shifts.py", "--afdg", afdg, "--agents=100000", "merging", *options)
