"""Splits and merges on request shift every slot. A crash interrupts one shift."""

import base64
import itertools
import json
import random
from pathlib import Path

import pytest

from operations.shifts.grid import create_grid, fill
from operations.shifts.observers import COUNTER, Observers
from support.grid import REASON, SERVERS, Grid
from support.waiting import timed, wait_until

# Agents that no client uses. Two thirds of them are deleted between shifts.
IDLE = [f"{COUNTER}/idle-{number}" for number in range(450)]
# The large agent is in one of the last slots. So a split shifts it, and copies other agents before it.
LARGE_SLOT_MIN = 15_360
LARGE_ITEMS, ITEM_BYTES = 60, 500_000


@pytest.mark.release
def test_stock_clients_miss_nothing_during_splits_merges_and_a_crash(
    afdg: Path, pytestconfig: pytest.Config
) -> None:
    agents = pytestconfig.getoption("agents") or 1_000
    with create_grid(afdg, SERVERS) as grid:
        fill(grid, agents)
        # Otherwise, the catalog would undo the splits.
        grid.output("cluster", "set", "regions_per_node=0", REASON)
        large = import_counters(grid)
        content = grid.output("agent", "export", large)
        assert len(content) > LARGE_ITEMS * ITEM_BYTES
        clients = Observers(grid, agents)
        with clients.running():
            with timed("an interrupted split and a merge"):
                interrupt_split_and_merge_back(grid, clients, large)
            assert grid.output("agent", "export", large) == content, "the large agent has changed"
            # Backups and exports read the whole grid. Without this agent, more of them coincide with shifts.
            delete(grid, [large])
            for region in [one["id"] for one in grid.json("region", "list")]:
                with timed(f"a split and a merge of region {region}"):
                    merge(grid, region, into=split(grid, region, "--wait"))
                clients.wait_for_progress()
        clients.check_totals()
        check_idle(grid, IDLE[2::3])
        grid.check_logs()


def import_counters(grid: Grid) -> str:
    """Imports the idle agents and the large agent, and returns the name of the latter."""
    names = (f"{COUNTER}/large-{number}" for number in itertools.count())
    large = next(name for name in names if grid.json("agent", "describe", name)["slot"] >= LARGE_SLOT_MIN)
    items = [base64.b64encode(random.randbytes(ITEM_BYTES * 3 // 4)).decode() for _ in range(LARGE_ITEMS)]
    agents = [{"agent": name, "entities": {"value": [1]}} for name in IDLE]
    agents.append({"agent": large, "entities": {"ballast": items}})
    file = grid.folder / "counters.jsonl"
    file.write_text("".join(json.dumps(agent) + "\n" for agent in agents))
    grid.output("agent", "import", file, "--unchecked", "--line-mib-max=64", REASON)
    return large


def interrupt_split_and_merge_back(grid: Grid, clients: Observers, large: str) -> None:
    """Deletes agents while another region has copies of their rows: first the target, then the source."""
    source = grid.json("agent", "describe", large)["region"]

    def is_copying(number_min: int, bytes_min: int) -> bool:
        shifts = [shift for shift in grid.status().get("shifts", []) if (shift["number"] or 0) >= number_min]
        return any(shift["phase"] == "copying" and shift["received_bytes"] >= bytes_min for shift in shifts)

    # At this rate, copying the large agent takes half a minute.
    grid.output("cluster", "set", "move_mib_per_s=1", REASON)
    target = split(grid, source)
    clients.wait("the target has a part of the large agent", lambda: is_copying(1, ITEM_BYTES))
    leader = grid.json("agent", "describe", large)["leader_name"]
    grid.kill(leader)
    clients.kills += 1
    # The deletion waits for the next leader, and so usually precedes the next shift.
    delete(grid, IDLE[0::3])
    grid.start(leader)
    wait_until("another shift replaces the interrupted one", lambda: is_copying(2, 0))
    check_idle(grid, IDLE[1::3] + IDLE[2::3])

    grid.output("cluster", "set", "move_mib_per_s=default", REASON)
    clients.wait("the split is complete", lambda: grid.status().get("region_changes") == [])
    assert grid.json("agent", "describe", large)["region"] == target
    delete(grid, IDLE[1::3])
    check_idle(grid, IDLE[2::3])
    merge(grid, target, into=source)
    check_idle(grid, IDLE[2::3])


def split(grid: Grid, region: int, *options: str) -> int:
    return int(grid.json("region", "split", str(region), *options, REASON)["new_region"])


def merge(grid: Grid, region: int, into: int) -> None:
    grid.output("region", "merge", str(region), f"--into={into}", "--wait", REASON)


def delete(grid: Grid, agents: list[str]) -> None:
    assert grid.json("agent", "delete", *agents, REASON) == {"deleted": len(agents), "failures": []}


def check_idle(grid: Grid, expected: list[str]) -> None:
    listed = grid.output("agent", "list", "--type", COUNTER, "--limit=0").split()
    found = [name for name in listed if "/idle-" in name]
    assert sorted(found) == sorted(expected), f"{len(found)} agents; wrong: {set(found) ^ set(expected)}"
