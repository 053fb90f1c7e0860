"""A default cluster of an earlier program is updated, merged, and compared with a new one."""

import json
import statistics
from pathlib import Path

import pytest

from operations.shifts.clients import Clients
from operations.shifts.grid import create_grid, fill
from support import forms
from support.grid import NODES, REASON, SERVERS, Grid
from support.regions import is_settled
from support.updates import restart
from support.waiting import timed, wait_until

ALL = [*SERVERS, "catalog-2", "catalog-3"]
# The default of programs up to format version 8.
EARLIER_REGIONS = 64
BENCH = ["bench", "--workload=update", "--transport=unary", "--in-flight=64", "--seconds=5", "-ojson"]
# Measurements of each cluster.
RUNS = 5
# Of the rate of a new cluster. The aim is 0.9. This limit is loose enough for a machine with other jobs.
RATIO_MIN = 0.7


@forms.long
@pytest.mark.parametrize("earlier", ["7b29d74"], indirect=True)
def test_the_64_regions_of_a_release_are_merged_without_a_failed_call(
    afdg: Path, earlier: Path, pytestconfig: pytest.Config
) -> None:
    agents = pytestconfig.getoption("agents") or 100_000
    with create_grid(earlier, ALL) as merged:
        fill(merged, agents)
        update_and_merge(merged, afdg, Clients(merged, agents))
        with create_grid(afdg, ALL) as new:
            fill(new, agents)
            ratio = compare(merged, new)
    assert ratio >= RATIO_MIN, "the merged cluster is too slow"


def update_and_merge(grid: Grid, afdg: Path, clients: Clients) -> None:
    def update(server: str) -> None:
        restart(grid, server, afdg)
        clients.wait(f"the grid is healthy after the restart of {server}", lambda: grid.run("status"))

    # The earlier program stores records, commits and replies.
    with clients.running():
        clients.wait_for_progress()
    # Clients that don't retry can't outlast their only extension.
    grid.afdg = afdg
    update("extension")
    wait_until("the extension knows the topic", lambda: grid.run("topic", "list"))
    with clients.running():
        with timed("rolling update"):
            for server in ALL:
                if server != "extension":
                    update(server)
        clients.wait("the cluster is upgraded", lambda: grid.run("cluster", "upgrade", REASON))
        grid.wait_for_newest_format()
        status = grid.status()
        assert (status["regions"], status["regions_per_node"]) == (EARLIER_REGIONS, 0), status
        with timed(f"from {EARLIER_REGIONS} to {len(NODES)} regions"):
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
