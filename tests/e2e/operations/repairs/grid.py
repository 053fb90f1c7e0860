"""A local grid that loses disks."""

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.grid import SERVERS, Grid
from support.waiting import wait_until

COUNTER = "counter.v1.Counter"
# Enough to have some in each of three regions.
COUNTERS = [f"{COUNTER}/c{number}" for number in range(12)]


def create_grid(afdg: Path, replicas: int = 3, tls: bool = False, servers: list[str] = SERVERS) -> Grid:
    """Three regions on three nodes."""
    return Grid(afdg, servers, tls=tls, replicas=replicas, kafka=True)


def lose(grid: Grid, *names: str) -> None:
    """Kills servers if they run, and deletes their data."""
    grid.kill(*grid.running.keys() & names)
    for name in names:
        shutil.rmtree(grid.folder / name)


@contextmanager
def requiring_node_1(grid: Grid) -> Iterator[None]:
    """Stops node-3 during the block, so that every write needs the acknowledgement of node-1.

    The lag that the catalog reports would prove nothing, because it is as old as the last heartbeat.
    """
    grid.kill("node-3")
    yield
    # Otherwise, the next wait could end on a heartbeat from before the kill.
    wait_until("node-3 is missed", lambda: not is_live(grid, "node-3"))
    grid.start("node-3")
    wait_until("node-3 is live", lambda: is_live(grid, "node-3"))


def is_live(grid: Grid, name: str) -> bool:
    return any(node["name"] == name and node["state"] == "live" for node in grid.json("node", "list"))


def add_to_counters(grid: Grid) -> None:
    for counter in COUNTERS:
        grid.output("call", counter, "Add", '{"delta":1}')


def counts(grid: Grid) -> dict[str, int]:
    replies = {counter: json.loads(grid.output("call", counter, "Get")) for counter in COUNTERS}
    return {counter: int(reply.get("value", 0)) for counter, reply in replies.items()}


def read(grid: Grid, topic: str, *options: str) -> list[str]:
    lines = grid.output("topic", "read", topic, *options, "-ojson").splitlines()
    return [json.loads(line)["value"] for line in lines]


def publish(grid: Grid, topic: str, partition: int, *values: str) -> None:
    for value in values:
        grid.output("topic", "publish", topic, f"--partition={partition}", value)
