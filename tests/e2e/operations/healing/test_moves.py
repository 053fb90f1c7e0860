"""Moves end, yield to repairs, and can be cancelled."""

from pathlib import Path

import pytest

from operations.disks import mount_disks
from operations.healing.grid import add_agents, audit, check_agents, region, replace_disk, set_cluster
from support.grid import NODES, REASON, Grid

# At the slowest rate, a copy of these takes 20 s.
AGENTS = range(400)
MOVE = ["region", "move", "1", "--from=node-1", "--to=node-4", REASON]


def start_spare(grid: Grid, *names: str) -> None:
    grid.start(*names)
    wanted = set(names)
    grid.answer(
        "node", "list", until=lambda nodes: wanted <= {n["name"] for n in nodes if n["state"] == "live"}
    )


def with_short_logs(grid: Grid) -> Grid:
    grid.configure(*NODES, checkpoints={"wal_bytes": 4 << 20})
    return grid


def grid_that_gives_up_soon(afdg: Path) -> Grid:
    """Returns a grid with short logs and a spare node, which gives up a move that is hindered for 3 s."""
    grid = Grid(afdg, spare=["node-4"], tls=False, regions=1)
    grid.configure("catalog", dead_after_ms=3_000)
    grid.configure("node-4", checkpoints={"wal_bytes": 4 << 20})
    return with_short_logs(grid)


def add_agents_to_copy(grid: Grid) -> None:
    """Waits until they have left the logs, whose replication has no limit of its rate."""
    add_agents(grid, AGENTS)
    grid.wait(
        "the logs are short", lambda: all(grid.metrics(node)["afdg_log_bytes"] < 8 << 20 for node in NODES)
    )


def has_replicas(grid: Grid, names: set[str]) -> bool:
    return bool(grid.run("status") and set(region(grid, 1)["replica_names"]) == names)


@pytest.mark.release
def test_an_operator_cancels_a_move_and_a_split(afdg: Path) -> None:
    with with_short_logs(Grid(afdg, spare=["node-4"], tls=False, regions=1)) as grid:
        grid.wait_for_newest_format()
        grid.fails("region", "cancel", "1", REASON, saying="there is nothing to cancel")
        add_agents_to_copy(grid)
        set_cluster(grid, "move_mib_per_s=1")
        start_spare(grid, "node-4")

        grid.repeat(*MOVE)
        assert "move of region 1 to node-4 would be cancelled" in grid.output(
            "region", "cancel", "1", "--dry-run"
        )
        assert region(grid, 1)["move"]
        assert grid.json("region", "cancel", "1", REASON)["cancelled"] == ["the move of region 1 to node-4"]
        grid.answer(
            "region", "describe", "1", until=lambda one: not one["move"] and len(one["followers"]) == 2
        )
        assert has_replicas(grid, set(NODES)) and "cancel the move of region 1 to node-4" in audit(grid)

        grid.output("region", "split", "1", REASON)
        grid.answer("region", "describe", "1", until=lambda one: (one["shift"] or {}).get("received_bytes"))
        grid.output("region", "cancel", "1", REASON)
        grid.answer("region", "list", until=lambda regions: len(regions) == 1 and not regions[0]["shift"])
        check_agents(grid, AGENTS)


@pytest.mark.release
def test_a_cancelled_move_does_not_keep_a_repair_from_its_receiver(afdg: Path) -> None:
    with grid_that_gives_up_soon(afdg) as grid:
        start_spare(grid, "node-4")
        add_agents_to_copy(grid)
        set_cluster(grid, "move_mib_per_s=1", "replace_after_s=0")
        grid.repeat(*MOVE)
        grid.output("region", "cancel", "1", REASON)
        set_cluster(grid, "move_mib_per_s=32")
        grid.kill("node-2")
        # The limit is below the minute for which a cancelled repair would keep repairs away.
        whole = {"node-1", "node-3", "node-4"}
        grid.wait("the region is whole", lambda: set(region(grid, 1)["replica_names"]) == whole, seconds=50)
        check_agents(grid, AGENTS)


@pytest.mark.release
def test_a_move_yields_to_the_repair_of_its_region(afdg: Path) -> None:
    grid = Grid(afdg, spare=["node-4", "node-5"], tls=False, regions=1)
    grid.configure("catalog", dead_after_ms=3_000)
    with with_short_logs(grid):
        add_agents_to_copy(grid)
        set_cluster(grid, "move_mib_per_s=1", "replace_after_s=0")
        start_spare(grid, "node-4", "node-5")
        grid.repeat(*MOVE)
        grid.kill("node-2")
        grid.wait("the move is given up", lambda: "the repair of region 1 comes first" in audit(grid))
        set_cluster(grid, "move_mib_per_s=32")
        grid.wait("node-2 is replaced", lambda: "node-2" not in region(grid, 1)["replica_names"])
        assert "node-1" in region(grid, 1)["replica_names"]
        check_agents(grid, AGENTS)


@pytest.mark.release
def test_a_long_copy_back_to_a_former_node_is_not_given_up(afdg: Path) -> None:
    with grid_that_gives_up_soon(afdg) as grid:
        add_agents(grid, range(AGENTS.stop, 3 * AGENTS.stop))
        start_spare(grid, "node-4")
        grid.repeat(*MOVE, "--wait")
        grid.wait("node-1 has deleted its replica", lambda: "removed replica" in grid.log("node-1"))
        set_cluster(grid, "move_mib_per_s=1")
        grid.repeat("region", "move", "1", "--from=node-4", "--to=node-1", REASON)
        # This node fetches the rows by itself. After a purge, it refuses those that the leader offers.
        add_agents(grid, AGENTS)
        grid.answer("region", "describe", "1", until=lambda one: not one["move"])
        assert "give up" not in audit(grid) and "node-1" in region(grid, 1)["replica_names"]


@pytest.mark.release
def test_the_moments_before_and_after_a_short_copy_do_not_end_a_move(afdg: Path) -> None:
    with grid_that_gives_up_soon(afdg) as grid:
        start_spare(grid, "node-4")
        add_agents_to_copy(grid)
        # A copy then takes a little longer than `dead_after_ms`.
        set_cluster(grid, "move_mib_per_s=6")
        for _ in range(3):
            before = grid.answer("region", "describe", "1", until=lambda one: len(one["followers"]) == 2)
            [free] = {*NODES, "node-4"} - set(before["replica_names"])
            grid.repeat("region", "move", "1", f"--from={before['leader_name']}", f"--to={free}", REASON)
            grid.answer("region", "describe", "1", until=lambda one: not one["move"])
            assert "give up" not in audit(grid) and free in region(grid, 1)["replica_names"]


@pytest.mark.release
def test_no_replica_goes_to_a_disk_that_is_too_small(afdg: Path) -> None:
    grid = Grid(afdg, spare=["node-4", "node-5"], tls=False, regions=1)
    grid.configure("catalog", dead_after_ms=3_000)
    mount_disks(grid, {"node-4": 24})
    with grid:
        add_agents(grid, AGENTS)
        set_cluster(grid, "replace_after_s=0")
        start_spare(grid, "node-4")
        grid.wait("the move is refused", lambda: "has no room" in grid.execute(*MOVE).stderr)
        drain = grid.execute("node", "drain", "node-1", "--wait", "--timeout=2s", REASON)
        assert drain.returncode != 0 and "no node has room" in " ".join(drain.stderr.split())
        grid.repeat("node", "undrain", "node-1", REASON)
        grid.kill("node-2")
        grid.wait("the status names the cause", lambda: "no node has room" in str(grid.status()))
        start_spare(grid, "node-5")
        grid.wait(
            "the region is whole",
            lambda: set(region(grid, 1)["replica_names"]) == {"node-1", "node-3", "node-5"},
        )
        assert "give up" not in audit(grid)


@pytest.mark.release
def test_a_node_whose_first_copy_was_given_up_gets_its_replica_later(afdg: Path) -> None:
    grid = Grid(afdg, tls=False, regions=1)
    grid.configure("catalog", dead_after_ms=3_000)
    with with_short_logs(grid):
        add_agents_to_copy(grid)
        set_cluster(grid, "move_mib_per_s=1")
        replace_disk(grid, "node-3")

        def is_copying(one: dict) -> bool:
            receiver = (one["move"] or {}).get("to_node")
            return any(
                node["node"] == receiver and node["silent_ms"] is not None for node in one["followers"]
            )

        grid.answer("region", "describe", "1", until=is_copying)
        grid.kill("node-3")
        grid.wait("the move is given up", lambda: "give up the move" in audit(grid))
        set_cluster(grid, "move_mib_per_s=32")
        grid.start("node-3")
        grid.wait("the region is whole", lambda: has_replicas(grid, set(NODES)))
        check_agents(grid, AGENTS)
