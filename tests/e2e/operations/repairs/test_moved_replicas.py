"""The only copy of a region is on a node from which the catalog has moved it away."""

from pathlib import Path

from repairs.grid import COUNTERS, REASON, RepairGrid
from repairs.missed_shifts import check_counters, prepare, start_from_copies, take_copies
from support.grid import wait_until


def problems(grid: RepairGrid) -> str:
    return " ".join(grid.execute("status").stdout.split())


def move(grid: RepairGrid, region: str, source: str, target: str) -> None:
    grid.until("region", "move", region, f"--from={source}", f"--to={target}", "--wait", REASON)


def lose_a_move(grid: RepairGrid) -> tuple[str, str, str]:
    """Moves a region. Then its source is down, and its target starts from an earlier copy.

    Returns the region, the source and the target.
    """
    # Otherwise, the catalog would move another replica in exchange.
    grid.output("cluster", "set", "moves_max=0", REASON)
    grid.add_to_counters()
    place = grid.json("agent", "describe", COUNTERS[0])
    region, source = str(place["region"]), place["leader_name"]
    target = "node-2" if source == "node-1" else "node-1"
    take_copies(grid, source, target)
    move(grid, region, source, target)
    grid.kill(source)
    start_from_copies(grid, target)
    wait_until("the source is missed", lambda: not grid.is_live(source))
    return region, source, target


def check_late_source(afdg: Path) -> None:
    """The catalog lets the empty replica continue, before the node with the data starts."""
    with RepairGrid(afdg, replicas=1) as grid:
        prepare(grid)
        grid.until("region", "split", "1", "--wait", REASON)
        region, source, target = lose_a_move(grid)
        wait_until("the region waits", lambda: f"region {region} serves nothing" in problems(grid))

        start_from_copies(grid, source)
        advice = f"afdg region recover {region} --from {source}"
        wait_until("the status names the copy", lambda: advice in problems(grid))
        assert "given up" in " ".join(grid.output("region", "recover", "--accept-loss", "--dry-run").split())
        grid.output(*advice.split()[1:], "--yes", REASON)
        grid.until("agent", "list")
        check_counters(grid, dict.fromkeys(COUNTERS, 1))

        # The target can receive the region only after it has deleted the empty replica.
        move(grid, region, source, target)
        grid.until("status")
        check_counters(grid, dict.fromkeys(COUNTERS, 1))


def check_empty_survivor(afdg: Path) -> None:
    """In a cluster without shifts, an empty replica can't tell that it lacks its slots."""
    with RepairGrid(afdg, replicas=1) as grid:
        prepare(grid)
        region, source, _ = lose_a_move(grid)
        recover = ["region", "recover", region, "--yes", REASON]
        grid.until(*recover, "--dry-run")
        assert "begin empty" in " ".join(grid.fails(*recover, saying="--accept-loss").split())

        start_from_copies(grid, source)
        grid.until(*recover)
        grid.until("agent", "list")
        check_counters(grid, dict.fromkeys(COUNTERS, 1))
