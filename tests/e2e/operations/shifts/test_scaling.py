"""A default cluster grows from three to six nodes, and shrinks to three again."""

from pathlib import Path

from shifts.clients import Clients
from shifts.grid import REASON, ShiftGrid, timed
from support.grid import SECONDS_MAX, SERVERS

FIRST = ["node-1", "node-2", "node-3"]
ADDED = ["node-4", "node-5", "node-6"]


def check(afdg: Path, agents: int, wait_seconds_max: float | None, memory_mib_max: int | None) -> None:
    grid = ShiftGrid(afdg, [*SERVERS, *ADDED])
    later = {name: grid.commands.pop(name) for name in ADDED}
    with grid:
        grid.fill(agents)
        print("peak memory after the import:", shown({name: grid.peak_mib(name) for name in FIRST}))
        clients = Clients(grid, agents)
        with clients.running():
            with timed("from 3 to 6 nodes"):
                grid.commands |= later
                grid.start(*ADDED)
                clients.wait("six nodes share six regions", lambda: grid.is_settled(FIRST + ADDED))
            clients.wait_for_progress()
            with timed("from 6 to 3 nodes"):
                grid.output("node", "drain", *ADDED, REASON)
                clients.wait("three nodes share three regions", lambda: grid.is_settled(FIRST))
            peaks = {name: grid.peak_mib(name) for name in FIRST + ADDED}
            for name in ADDED:
                grid.running[name].terminate()
            for name in ADDED:
                assert grid.running.pop(name).wait(SECONDS_MAX) == 0, name
        clients.check_totals()
        grid.check_logs()
    print("peak memory:", shown(peaks))
    assert wait_seconds_max is None or max(clients.longest.values()) <= wait_seconds_max, (
        "a call was too slow"
    )
    assert memory_mib_max is None or max(peaks.values()) < memory_mib_max, "a node has used too much memory"


def shown(peaks: dict[str, int]) -> str:
    return ", ".join(f"{name} {mib} MiB" for name, mib in peaks.items())
