"""The only copy of a region is on a node from which the catalog has moved it away."""

from pathlib import Path

import pytest

from operations.repairs.copies import check_counters, prepare, start_from_copies, take_copies
from operations.repairs.grid import COUNTERS, add_to_counters, create_grid, is_live
from support.grid import REASON, Grid
from support.waiting import wait_until


def problems(grid: Grid) -> str:
    return " ".join(grid.execute("status").stdout.split())


def move(grid: Grid, region: str, source: str, target: str) -> None:
    grid.repeat("region", "move", region, f"--from={source}", f"--to={target}", "--wait", REASON)


def lose_a_move(grid: Grid) -> tuple[str, str, str]:
    """Moves a region. Then its source is down, and its target starts from an earlier copy.

    Returns the region, the source and the target.
    """
    # Otherwise, the catalog would move another replica in exchange.
    grid.output("cluster", "set", "moves_max=0", REASON)
    add_to_counters(grid)
    place = grid.json("agent", "describe", COUNTERS[0])
    region, source = str(place["region"]), place["leader_name"]
    target = "node-2" if source == "node-1" else "node-1"
    take_copies(grid, source, target)
    move(grid, region, source, target)
    grid.kill(source)
    start_from_copies(grid, target)
    wait_until("the source is missed", lambda: not is_live(grid, source))
    return region, source, target


@pytest.mark.release
def test_a_replica_that_has_moved_away_is_kept_and_used_if_it_is_the_last_copy(afdg: Path) -> None:
    """The catalog lets the empty replica continue, before the node with the data starts."""
    with create_grid(afdg, replicas=1) as grid:
        prepare(grid)
        grid.repeat("region", "split", "1", "--wait", REASON)
        region, source, target = lose_a_move(grid)
        wait_until("the region waits", lambda: f"region {region} serves nothing" in problems(grid))

        start_from_copies(grid, source)
        advice = f"afdg region recover {region} --from {source}"
        wait_until("the status names the copy", lambda: advice in problems(grid))
        assert "given up" in " ".join(grid.output("region", "recover", "--accept-loss", "--dry-run").split())
        grid.output(*advice.split()[1:], "--yes", REASON)
        grid.repeat("agent", "list")
        check_counters(grid, dict.fromkeys(COUNTERS, 1))

        # The target can receive the region only after it has deleted the empty replica.
        move(grid, region, source, target)
        grid.repeat("status")
        check_counters(grid, dict.fromkeys(COUNTERS, 1))


def test_an_empty_replica_continues_only_on_request(afdg: Path) -> None:
    """In a cluster without shifts, an empty replica can't tell that it lacks its slots."""
    with create_grid(afdg, replicas=1) as grid:
        prepare(grid)
        region, source, _ = lose_a_move(grid)
        recover = ["region", "recover", region, "--yes", REASON]
        grid.repeat(*recover, "--dry-run")
        assert "begin empty" in " ".join(grid.fails(*recover, saying="--accept-loss").split())

        start_from_copies(grid, source)
        grid.repeat(*recover)
        grid.repeat("agent", "list")
        check_counters(grid, dict.fromkeys(COUNTERS, 1))
