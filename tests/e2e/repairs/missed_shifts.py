"""Regions continue from replicas that have missed finished shifts, as their source or target."""

from pathlib import Path

from local_grid import SERVERS, wait_until

from repairs.grid import COUNTER, COUNTERS, REASON, RepairGrid

SOURCE, TARGET = 1, 2


def homes(grid: RepairGrid) -> dict[str, int]:
    return {counter: grid.json("agent", "describe", counter)["region"] for counter in COUNTERS}


def region_ids(grid: RepairGrid) -> set[int]:
    return {region["id"] for region in grid.json("region", "list")}


def merge(grid: RepairGrid, region: int, into: int) -> None:
    grid.output("region", "merge", str(region), f"--into={into}", "--wait", REASON)
    wait_until(f"region {region} is removed", lambda: region not in region_ids(grid))


def check_counters(grid: RepairGrid, expected: dict[str, int]) -> None:
    """A listing names an agent twice if two regions serve its slot."""
    assert grid.counts() == expected
    listed = grid.output("agent", "list", "--type", COUNTER).split()
    assert sorted(listed) == sorted(counter for counter, count in expected.items() if count), listed


def check(afdg: Path) -> None:
    grid = RepairGrid(afdg, servers=[*SERVERS, "node-4"])
    spare = grid.commands.pop("node-4")
    with grid:
        grid.wait_for_newest_format()
        # The new region needs three live nodes. All other replicas stay where they are.
        grid.output("cluster", "set", "moves_max=0", REASON)
        grid.commands["node-4"] = spare
        grid.start("node-4")
        with grid.requiring_node_1():
            grid.add_to_counters()
        wait_until("all nodes are live", lambda: grid.status().get("nodes_live") == 4)
        before, regions = homes(grid), region_ids(grid)

        # By way of a new region, half of the source's slots reach the target.
        grid.kill("node-1")
        wait_until("node-1 is missed", lambda: grid.status().get("nodes_live") == 3)
        grid.until("region", "split", str(SOURCE), "--wait", REASON)
        [new] = region_ids(grid) - regions
        merge(grid, new, TARGET)
        after = homes(grid)
        shifted = [counter for counter in COUNTERS if after[counter] != before[counter]]
        assert shifted and all(after[counter] == TARGET for counter in shifted), (before, after)

        grid.lose("node-2", "node-3")
        grid.start("node-1")
        grid.until("region", "recover", "--all", "--yes", REASON)
        grid.until("agent", "list")

        # The target's survivor has never received the rows, and those of the source are outdated.
        expected = {counter: int(counter not in shifted) for counter in COUNTERS}
        check_counters(grid, expected)
        assert homes(grid) == after
        grid.output("call", shifted[0], "Add", '{"delta":5}')
        expected[shifted[0]] = 5
        # The outdated rows must not reappear when the slots return.
        merge(grid, TARGET, SOURCE)
        check_counters(grid, expected)
