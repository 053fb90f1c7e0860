"""Measurements of speed. Rates depend on the machine, so only ratios within one run have limits."""

import json
import subprocess
from pathlib import Path

import pytest


@pytest.mark.long
def test_every_row_of_the_comparison_is_measured(check, afdg):
    check("compare_speed.py", "--afdg", afdg, "--rounds=1", "--seconds=1", "--agents=100")


def bench(afdg: Path, measurement: str) -> dict[str, float]:
    command = [str(afdg), "bench", measurement, "--processes", "--seconds=3", "--output=json"]
    figures: dict[str, float] = json.loads(subprocess.check_output(command, stdin=subprocess.DEVNULL))
    return figures


@pytest.mark.long
def test_a_subscription_delivers_at_half_the_rate_of_updates(afdg):
    figures = bench(afdg, "--subscriptions")
    assert figures["delivery_ratio"] >= 0.5, figures


@pytest.mark.long
def test_an_index_costs_updates_little_and_saves_a_scan_of_a_million_agents(afdg):
    figures = bench(afdg, "--indexes")
    assert figures["agents"] == 1_000_000
    assert figures["update_ratio"] >= 0.85, figures
    assert figures["find_speedup"] >= 100, figures
