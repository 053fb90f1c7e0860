"""Measurements of speed. Their results depend on the machine, so only a failed call or search fails."""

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
@pytest.mark.parametrize(
    ("measurement", "ratios"),
    [("--subscriptions", ["delivery_ratio"]), ("--indexes", ["update_ratio", "find_speedup"])],
)
def test_a_benchmark_verifies_its_results_and_reports_ratios(afdg, measurement, ratios):
    figures = bench(afdg, measurement)
    assert all(figures[ratio] > 0 for ratio in ratios), figures
