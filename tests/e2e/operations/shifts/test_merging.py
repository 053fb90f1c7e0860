"""A cluster with 64 regions is merged, and compared with a new one."""

import json
import statistics
from pathlib import Path

import pytest

from operations.shifts.clients import Clients
from operations.shifts.grid import create_grid, fill
from support import forms
from support.grid import NODES, REASON, SERVERS, Grid
from support.regions import is_settled
from support.waiting import timed

ALL = [*SERVERS, "catalog-2", "catalog-3"]
# Clusters that were created before version 0.1.2 have this many.
REGIONS = 64
BENCH = ["bench", "--workload=update", "--transport=unary", "--in-flight=64", "--seconds=5", "-ojson"]
# Measurements of each cluster.
RUNS = 5
# Of the rate of a new cluster. The aim is 0.9. This limit is loose enough for a machine with other jobs.
RATIO_MIN = 0.7


@forms.long
def test_64_regions_are_merged_without_a_failed_call(afdg: Path, pytestconfig: pytest.Config) -> None:
    agents = pytestconfig.getoption("agents") or 100_000
    with create_grid(afdg, ALL, regions=REGIONS) as merged:
        fill(merged, agents)
        merge(merged, Clients(merged, agents))
        with create_grid(afdg, ALL) as new:
            fill(new, agents)
            ratio = compare(merged, new)
    assert ratio >= RATIO_MIN, "the merged cluster is too slow"


def merge(grid: Grid, clients: Clients) -> None:
    with clients.running():
        clients.wait_for_progress()
        status = grid.status()
        assert (status["regions"], status["regions_per_node"]) == (REGIONS, 0), status
        with timed(f"from {REGIONS} to {len(NODES)} regions"):
            grid.output("cluster", "set", "regions_per_node=1", REASON)
            clients.wait("each node has one region", lambda: is_settled(grid, NODES))
    clients.check_totals()
    grid.check_logs()


def compare(merged: Grid, new: Grid) -> float:
    """Returns the ratio of the median rates. The runs alternate, because the machine's speed varies."""
    rates: dict[str, list[float]] = {"merged": [], "new": []}
    for _ in range(RUNS):
        for name, grid in [("merged", merged), ("new", new)]:
            rates[name].append(json.loads(grid.output(*BENCH))["rate_per_s"])
    for name, measured in rates.items():
        print(f"updates/s of the {name} cluster:", ", ".join(f"{rate:.0f}" for rate in measured))
    ratio = statistics.median(rates["merged"]) / statistics.median(rates["new"])
    print(f"merged / new: {ratio:.2f}")
    return ratio
