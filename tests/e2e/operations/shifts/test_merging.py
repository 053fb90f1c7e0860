"""A default cluster of an earlier program is updated, merged, and compared with a new one."""

import json
import statistics
from pathlib import Path

from check_upgrade import restart
from shifts.clients import Clients
from shifts.grid import REASON, ShiftGrid, timed
from support.grid import SERVERS, wait_until

ALL = [*SERVERS, "catalog-2", "catalog-3"]
NODES = [server for server in ALL if server.startswith("node")]
# The default of programs up to format version 8.
EARLIER_REGIONS = 64
BENCH = ["bench", "--workload=update", "--transport=unary", "--in-flight=64", "--seconds=5", "-ojson"]


def check(afdg: Path, earlier: Path, agents: int, runs: int, ratio_min: float) -> None:
    with ShiftGrid(earlier, ALL) as merged:
        merged.fill(agents)
        update_and_merge(merged, afdg, Clients(merged, agents))
        with ShiftGrid(afdg, ALL) as new:
            new.fill(agents)
            ratio = compare(merged, new, runs)
    assert ratio >= ratio_min, "the merged cluster is too slow"


def update_and_merge(grid: ShiftGrid, afdg: Path, clients: Clients) -> None:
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
            clients.wait("each node has one region", lambda: grid.is_settled(NODES))
    clients.check_totals()
    grid.check_logs()


def compare(merged: ShiftGrid, new: ShiftGrid, runs: int) -> float:
    """Returns the ratio of the median rates. The runs alternate, because the machine's speed varies."""
    rates: dict[str, list[float]] = {"merged": [], "new": []}
    for _ in range(runs):
        for name, grid in [("merged", merged), ("new", new)]:
            rates[name].append(json.loads(grid.output(*BENCH))["rate_per_s"])
    for name, measured in rates.items():
        print(f"updates/s of the {name} cluster:", ", ".join(f"{rate:.0f}" for rate in measured))
    ratio = statistics.median(rates["merged"]) / statistics.median(rates["new"])
    print(f"merged / new: {ratio:.2f}")
    return ratio
