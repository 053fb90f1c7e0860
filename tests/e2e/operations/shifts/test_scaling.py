"""A default cluster grows from three to six nodes, and shrinks to three again."""

import re
from pathlib import Path

import pytest

from operations.shifts.clients import Clients
from operations.shifts.grid import create_grid, fill
from support import forms
from support.grid import NODES, REASON, SERVERS, Grid
from support.regions import is_settled
from support.waiting import SECONDS_MAX, timed

ADDED = ["node-4", "node-5", "node-6"]
WAIT_SECONDS_MAX = 1
MEMORY_MIB_MAX = 400


@pytest.mark.release
def test_nodes_are_added_and_removed_without_a_failed_call(afdg: Path, pytestconfig: pytest.Config) -> None:
    grow_and_shrink(afdg, pytestconfig.getoption("agents") or 1_000)


@forms.long
def test_a_million_agents_are_shifted_with_short_waits_and_bounded_memory(
    afdg: Path, pytestconfig: pytest.Config
) -> None:
    wait_seconds, memory_mib = grow_and_shrink(afdg, pytestconfig.getoption("agents") or 1_000_000)
    assert wait_seconds <= WAIT_SECONDS_MAX, "a call was too slow"
    assert memory_mib < MEMORY_MIB_MAX, "a node has used too much memory"


def grow_and_shrink(afdg: Path, agents: int) -> tuple[float, int]:
    """Returns the duration of the slowest call, and the peak memory of the largest node."""
    with create_grid(afdg, SERVERS, spare=ADDED) as grid:
        fill(grid, agents)
        print("peak memory after the import:", shown({name: peak_mib(grid, name) for name in NODES}))
        clients = Clients(grid, agents)
        with clients.running():
            with timed("from 3 to 6 nodes"):
                grid.start(*ADDED)
                clients.wait("six nodes share six regions", lambda: is_settled(grid, NODES + ADDED))
            clients.wait_for_progress()
            with timed("from 6 to 3 nodes"):
                grid.output("node", "drain", *ADDED, REASON)
                clients.wait("three nodes share three regions", lambda: is_settled(grid, NODES))
            peaks = {name: peak_mib(grid, name) for name in NODES + ADDED}
            for name in ADDED:
                grid.running[name].terminate()
            for name in ADDED:
                assert grid.running.pop(name).wait(SECONDS_MAX) == 0, name
        clients.check_totals()
        grid.check_logs()
    print("peak memory:", shown(peaks))
    return max(clients.longest.values()), max(peaks.values())


def shown(peaks: dict[str, int]) -> str:
    return ", ".join(f"{name} {mib} MiB" for name, mib in peaks.items())


def peak_mib(grid: Grid, server: str) -> int:
    """Returns the largest resident size of a running server since its start."""
    status = Path(f"/proc/{grid.running[server].pid}/status").read_text()
    [kib] = re.findall(r"VmHWM:\s*(\d+) kB", status)
    return int(kib) // 1_024
