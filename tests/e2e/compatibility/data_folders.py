"""Writes the data folders of a release: one half of the data is only in sled, the other only in the log."""

import re

from compatibility import contents
from compatibility.grid import REASON, STORING, create_grid, tell
from compatibility.programs import Programs
from support.grid import NODES, Grid
from support.release import read_files

IN_SLED, IN_LOG = "sled", "log"
# The folders contain the servers' addresses. No other test listens on this host, so servers that open the
# folders later reach nobody at the old addresses.
HOST = "127.0.77.1"
# A catalog server makes a checkpoint when its log has 256 KiB and has not grown for a minute.
CATALOG_LOG_BYTES_MIN = 300 * 1024
# Two checkpoints must pass, because the log is purged only up to the one before the last.
CHECKPOINTS_SECONDS_MAX = 300
# Memory for log entries below which the log counts as purged.
PURGED_BYTES_MAX = 4096


def record(programs: Programs) -> dict[str, bytes]:
    """Returns the files in the data folders of a grid that was killed."""
    with create_grid(programs, HOST) as grid:
        contents.set_up(grid)
        contents.write(grid, IN_SLED)
        contents.write_format_20(grid, IN_SLED)
        tell(grid, "call", "bank.v1.Account/deleted", "Deposit", cents=1)
        checkpoint(grid)

        contents.write(grid, IN_LOG)
        contents.write_format_20(grid, IN_LOG)
        grid.output("agent", "delete", "bank.v1.Account/deleted", REASON)
        assert all(memory(grid, server, "rows") for server in STORING), "a server has made another checkpoint"
        grid.kill(*grid.running)
        return read_data_folders(grid)


def read_data_folders(grid: Grid) -> dict[str, bytes]:
    servers = [*grid.of_role("catalog"), *grid.nodes]
    folders = [path for server in servers for path in grid.folder.glob(f"{server}/**")]
    empty = {f"{path.relative_to(grid.folder)}/": b"" for path in folders if not any(path.iterdir())}
    return empty | read_files(grid.folder, [f"{server}/**/*" for server in servers])


def checkpoint(grid: Grid) -> None:
    """Moves all data into sled, and purges it from the logs."""
    while memory(grid, "catalog", "log") < CATALOG_LOG_BYTES_MIN:
        grid.output("cluster", "set", "moves_max=default", "--reason", 60 * "filler, ")

    for checkpoints, purged in [({"memory_bytes": 1}, STORING), (None, [])]:
        grid.kill(*NODES)
        grid.configure(*NODES, checkpoints=checkpoints)
        grid.start_and_wait(*NODES)
        for server in purged:
            wait_for_purge(grid, server)


def wait_for_purge(grid: Grid, server: str) -> None:
    def is_purged() -> bool:
        return memory(grid, server, "log") < PURGED_BYTES_MAX

    grid.wait(f"{server} has purged its log", is_purged, CHECKPOINTS_SECONDS_MAX)


def memory(grid: Grid, server: str, of: str) -> int:
    """Returns the bytes of `rows` that wait for a checkpoint, or of entries in the `log`."""
    [value] = re.findall(
        rf'^afdg_replica_memory_bytes{{of="{of}"}} (\d+)', grid.metrics_page(server), re.MULTILINE
    )
    return int(value)
