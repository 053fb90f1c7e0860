"""A grid with three region nodes and three extensions, each with a Kafka port."""

import contextlib
import pathlib
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from support.grid import SERVERS, Grid


@contextlib.contextmanager
def running_grid(afdg: Path, full: bool, regions: int = 3) -> Iterator[Grid]:
    """Runs a grid, which must be healthy at the end."""
    grid = Grid(afdg, [*SERVERS, "extension-2", "extension-3"], tls=False, regions=regions, kafka=True)
    if not full:
        # With a short log, the short form also makes nodes catch up from files.
        grid.configure(*grid.nodes, checkpoints={"memory_bytes": 16 << 20})
    with grid:
        wait_until_healthy(grid)
        yield grid
        check_health(grid)


def check_health(grid: Grid) -> None:
    wait_until_healthy(grid)
    grid.check_logs()


def wait_until_healthy(grid):
    def is_healthy():
        status = grid.execute("status")
        return status.returncode == 0 and "cluster upgrade" not in status.stdout

    grid.wait("the grid is healthy and has the newest format", is_healthy)
    grid.wait("all extensions are ready", lambda: all(is_ready(grid, name) for name in grid.kafka))


def is_ready(grid, extension):
    command = [grid.afdg, "topic", "list", "--endpoint", grid.listen[extension]]
    return subprocess.run(command, capture_output=True).returncode == 0


def wait_for_metric(grid, name, labels, value):
    """Waits until a server reports this value, and no server reports another."""
    series = f"{name}{{{labels}}}"
    grid.wait(
        f"{series} is {value}",
        lambda: {grid.metrics(server).get(series) for server in grid.commands} - {None} == {value},
    )


def leader_of(grid, region):
    """Returns the name of the node that leads a region, once there is one."""

    def find(regions):
        return next(one["leader_name"] for one in regions if one["id"] == region)

    return find(grid.answer("region", "list", until=lambda regions: find(regions) in grid.running))


def memory_mib(process):
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(r"VmRSS:\s*(\d+)", status)[1]) >> 10
