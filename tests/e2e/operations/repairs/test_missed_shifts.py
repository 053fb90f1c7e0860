"""Regions continue from replicas that have missed finished shifts, as their source or target."""

import re
from pathlib import Path

import pytest

from operations.repairs.copies import check_counters, prepare, start_from_copies, take_copies
from operations.repairs.grid import COUNTER, COUNTERS, add_to_counters, create_grid, lose, requiring_node_1
from support.grid import NODES, REASON, Grid
from support.waiting import wait_until

SOURCE, TARGET = 1, 2


def homes(grid: Grid) -> dict[str, int]:
    return {counter: grid.json("agent", "describe", counter)["region"] for counter in COUNTERS}


def region_ids(grid: Grid) -> set[int]:
    return {region["id"] for region in grid.json("region", "list")}


def merge(grid: Grid, region: int, into: int) -> None:
    grid.output("region", "merge", str(region), f"--into={into}", "--wait", REASON)
    wait_until(f"region {region} is removed", lambda: region not in region_ids(grid))


@pytest.mark.release
def test_each_slot_has_one_region_after_a_recovery_from_replicas_that_missed_shifts(afdg: Path) -> None:
    """The only survivor has missed two shifts. So the slots return to the region that had them before."""
    with create_grid(afdg) as grid:
        prepare(grid)
        with requiring_node_1(grid):
            add_to_counters(grid)
        before, regions = homes(grid), region_ids(grid)
        take_copies(grid, "node-1")

        # By way of a new region, half of the source's slots reach the target.
        grid.repeat("region", "split", str(SOURCE), "--wait", REASON)
        [new] = region_ids(grid) - regions
        merge(grid, new, TARGET)
        assert homes(grid) != before

        lose(grid, "node-2", "node-3")
        start_from_copies(grid, "node-1")
        grid.repeat("region", "recover", "--all", "--yes", REASON)
        grid.repeat("agent", "list")
        check_counters(grid, dict.fromkeys(COUNTERS, 1))
        assert homes(grid) == before


@pytest.mark.release
def test_copies_from_before_a_merge_and_a_split_keep_all_agents(afdg: Path) -> None:
    """All nodes start from copies that are older than a merge and a split. No command is needed.

    During the first repair, nodes delete empty replicas. The second one must not wait for news of these.
    """
    with create_grid(afdg) as grid:
        prepare(grid)
        for count, (source, target) in enumerate([(SOURCE, TARGET), (TARGET, SOURCE)], 1):
            add_to_counters(grid)
            take_copies(grid, *NODES)
            merge(grid, source, target)
            check_counters(grid, dict.fromkeys(COUNTERS, count))
            grid.repeat("region", "split", str(target), "--wait", REASON)

            start_from_copies(grid, *NODES)
            wait_until(
                "all agents are listed",
                lambda: len(grid.execute("agent", "list").stdout.split()) == len(COUNTERS),
            )
            grid.repeat("status")
            check_counters(grid, dict.fromkeys(COUNTERS, count))


@pytest.mark.release
def test_slots_without_a_copy_begin_empty_only_on_request(afdg: Path) -> None:
    """The only replica of a merge's target falls back after the source is deleted."""
    with create_grid(afdg, replicas=1) as grid:
        prepare(grid)
        add_to_counters(grid)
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
        # The target can't tell which of its rows are outdated, so it answers nothing from them.
        kept = next(counter for counter in COUNTERS if before[counter] == TARGET)
        grid.fails("call", kept, "Get", "--max-staleness=1h", "--timeout=2s", saying="lacks a split or merge")
        assert kept not in grid.fails("agent", "list", saying=f"region {TARGET} did not respond").split()
        plan = grid.output("region", "recover", "--accept-loss", "--dry-run")
        [slots] = re.findall(r"\((\S+)\)\s+begin\s+empty", plan)
        grid.fails("region", "recover", "--accept-loss", REASON, saying="not confirmed")
        grid.output("region", "recover", "--accept-loss", "--yes", REASON)
        grid.repeat("status")
        check_counters(grid, {counter: int(counter not in lost) for counter in COUNTERS})

        saved = grid.folder / "lost.jsonl"
        export = ["agent", "export", "--type", COUNTER, "--location", backups, f"--only-slots={slots}"]
        saved.write_text(grid.output(*export))
        grid.output("agent", "import", str(saved), REASON)
        check_counters(grid, dict.fromkeys(COUNTERS, 1))
