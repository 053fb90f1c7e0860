"""Regions continue from replicas that have missed finished shifts, as their source or target."""

import re
import shutil
from pathlib import Path

from repairs.grid import COUNTER, COUNTERS, REASON, RepairGrid
from support.grid import wait_until

SOURCE, TARGET = 1, 2
NODES = ["node-1", "node-2", "node-3"]
ACCEPT_OLDER = "accept_older_data = true\n"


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


def prepare(grid: RepairGrid) -> None:
    grid.wait_for_newest_format()
    grid.output("cluster", "set", "regions_per_node=0", REASON)


def take_copies(grid: RepairGrid, *nodes: str) -> None:
    grid.kill(*nodes)
    for node in nodes:
        shutil.copytree(grid.folder / node, grid.folder / f"copy-of-{node}")
    grid.start(*nodes)
    grid.until("agent", "list")


def start_from_copies(grid: RepairGrid, *nodes: str) -> None:
    grid.lose(*nodes)
    for node in nodes:
        (grid.folder / f"copy-of-{node}").rename(grid.folder / node)
        config = grid.folder / f"{node}.toml"
        config.write_text(ACCEPT_OLDER + config.read_text().removeprefix(ACCEPT_OLDER))
    grid.start(*nodes)


def check_survivor(afdg: Path) -> None:
    """The only survivor has missed two shifts. So the slots return to the region that had them before."""
    with RepairGrid(afdg) as grid:
        prepare(grid)
        with grid.requiring_node_1():
            grid.add_to_counters()
        before, regions = homes(grid), region_ids(grid)
        take_copies(grid, "node-1")

        # By way of a new region, half of the source's slots reach the target.
        grid.until("region", "split", str(SOURCE), "--wait", REASON)
        [new] = region_ids(grid) - regions
        merge(grid, new, TARGET)
        assert homes(grid) != before

        grid.lose("node-2", "node-3")
        start_from_copies(grid, "node-1")
        grid.until("region", "recover", "--all", "--yes", REASON)
        grid.until("agent", "list")
        check_counters(grid, dict.fromkeys(COUNTERS, 1))
        assert homes(grid) == before


def check_old_copies(afdg: Path) -> None:
    """All nodes start from copies that are older than a merge and a split. No command is needed.

    During the first repair, nodes delete empty replicas. The second one must not wait for news of these.
    """
    with RepairGrid(afdg) as grid:
        prepare(grid)
        for count, (source, target) in enumerate([(SOURCE, TARGET), (TARGET, SOURCE)], 1):
            grid.add_to_counters()
            take_copies(grid, *NODES)
            merge(grid, source, target)
            check_counters(grid, dict.fromkeys(COUNTERS, count))
            grid.until("region", "split", str(target), "--wait", REASON)

            start_from_copies(grid, *NODES)
            wait_until(
                "all agents are listed",
                lambda: len(grid.execute("agent", "list").stdout.split()) == len(COUNTERS),
            )
            grid.until("status")
            check_counters(grid, dict.fromkeys(COUNTERS, count))


def check_lost_slots(afdg: Path) -> None:
    """The only replica of a merge's target falls back after the source is deleted."""
    with RepairGrid(afdg, replicas=1) as grid:
        prepare(grid)
        grid.add_to_counters()
        before, backups = homes(grid), str(grid.folder / "backups")
        grid.output("backup", "create", backups)
        places = [grid.json("agent", "describe", counter) for counter in COUNTERS]
        nodes = {place["region"]: place["leader_name"] for place in places}
        take_copies(grid, nodes[TARGET])
        merge(grid, SOURCE, TARGET)
        wait_until("the source is deleted", lambda: "not needed any more" in grid.log(nodes[SOURCE]))

        start_from_copies(grid, nodes[TARGET])
        wait_until(
            "the loss is named",
            lambda: "no node has the data" in " ".join(grid.execute("status").stdout.split()),
        )
        lost = [counter for counter in COUNTERS if before[counter] == SOURCE]
        assert not grid.run("call", lost[0], "Get", "--timeout=2s")
        plan = grid.output("region", "recover", "--accept-loss", "--dry-run")
        [slots] = re.findall(r"\((\S+)\)\s+begin\s+empty", plan)
        grid.fails("region", "recover", "--accept-loss", REASON, saying="not confirmed")
        grid.output("region", "recover", "--accept-loss", "--yes", REASON)
        grid.until("status")
        check_counters(grid, {counter: int(counter not in lost) for counter in COUNTERS})

        saved = grid.folder / "lost.jsonl"
        export = ["agent", "export", "--type", COUNTER, "--location", backups, f"--only-slots={slots}"]
        saved.write_text(grid.output(*export))
        grid.output("agent", "import", str(saved), REASON)
        check_counters(grid, dict.fromkeys(COUNTERS, 1))
