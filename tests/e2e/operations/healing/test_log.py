"""A region without a majority does not fill the log that it shares with healthy regions."""

import os
import subprocess
from pathlib import Path

import pytest

from operations.healing.grid import region, set_cluster
from support.grid import NODES, REASON, SERVERS, Grid

WAL_BYTES = 4 << 20
ROUNDS = 6

pytestmark = pytest.mark.release


def lose_majority(grid: Grid) -> tuple[str, int]:
    """Returns the last node of a region, and a partition of a healthy one that it leads."""
    grid.answer(
        "region", "list", until=lambda regions: sum("node-4" in one["replica_names"] for one in regions) == 3
    )
    set_cluster(grid, "moves_max=0")
    grid.repeat("topic", "create", "t", "--partitions=8", REASON)
    partitions = {
        one["region"]: number for number, one in enumerate(grid.json("topic", "describe", "t")["partitions"])
    }
    on = {number: region(grid, number)["replica_names"] for number in partitions}
    healthy, lost = next((a, b) for a in on for b in on if on[a][0] in on[b] and set(on[a]) != set(on[b]))
    survivor = on[healthy][0]
    grid.output("topic", "publish", "t", f"--partition={partitions[lost]}", "the last entry")
    grid.kill(*on[lost])
    grid.start(survivor)
    grid.repeat("topic", "publish", "t", f"--partition={partitions[healthy]}", "the first record")
    grid.answer("region", "describe", str(healthy), until=lambda one: one["leader_name"] == survivor)
    return survivor, partitions[healthy]


def publish(grid: Grid, partition: int) -> None:
    """Publishes twice the size at which a log is shortened."""
    records = "".join(os.urandom(25_000).hex() + "\n" for _ in range(160))
    command = grid.command("topic", "publish", "t", f"--partition={partition}")
    done = subprocess.run(command, input=records, text=True, capture_output=True)
    assert done.returncode == 0, done.stderr


def create_grid(afdg: Path) -> Grid:
    grid = Grid(afdg, [*SERVERS, "node-4"], tls=False, regions=4)
    grid.configure(*NODES, "node-4", checkpoints={"wal_bytes": WAL_BYTES})
    return grid


def test_the_log_stays_short_and_the_region_returns_whole(afdg: Path) -> None:
    with create_grid(afdg) as grid:
        survivor, partition = lose_majority(grid)
        for _ in range(ROUNDS):
            publish(grid, partition)
            grid.wait("the log is short", lambda: grid.metrics(survivor)["afdg_log_bytes"] < 3 * WAL_BYTES)
        grid.kill(survivor)
        grid.start_and_wait(*grid.commands.keys() - grid.running.keys())
        assert "the last entry" in grid.output("topic", "read", "t", "-ojson")
