"""Shifts end without their target, wait for repairs, and start only where their data fits."""

import itertools
import shutil
from pathlib import Path

import pytest

from operations.disks import mount_disks
from operations.healing.grid import add_agents, check_agents, region, replace_disk, set_cluster
from support.grid import NODES, REASON, Grid

MIB = 1 << 20
AGENTS = range(400)

pytestmark = pytest.mark.release


def start_slow_split(grid: Grid, number: int) -> int:
    """Returns the new region, once it has received something."""
    set_cluster(grid, "move_mib_per_s=1")
    new = grid.json("region", "split", str(number), REASON)["new_region"]
    grid.answer("region", "describe", str(new), until=lambda one: (one["shift"] or {}).get("received_bytes"))
    return new


def test_a_shift_ends_although_its_empty_target_is_lost(afdg: Path) -> None:
    grid = Grid(afdg, tls=False, regions=1, replicas=1)
    grid.configure("catalog", dead_after_ms=3_000)
    with grid:
        grid.wait_for_newest_format()
        add_agents(grid, AGENTS)
        new = start_slow_split(grid, 1)
        [lost] = region(grid, new)["replica_names"]
        grid.kill(lost)
        grid.wait("the shift says why it waits", lambda: "has no leader" in str(region(grid, 1)["shift"]))
        grid.answer("region", "list", until=lambda regions: len(regions) == 1)
        grid.repeat("node", "forget", lost, REASON)
        grid.repeat("status")

        set_cluster(grid, "move_mib_per_s=32")
        new = grid.json("region", "split", "1", "--wait", REASON)["new_region"]
        grid.output("region", "merge", str(new), "--wait", REASON)
        check_agents(grid, AGENTS)


def test_a_shift_waits_for_a_repair(afdg: Path) -> None:
    with Grid(afdg, tls=False, regions=1) as grid:
        grid.wait_for_newest_format()
        add_agents(grid, AGENTS)
        new = start_slow_split(grid, 1)
        leaders = {region(grid, number)["leader_name"] for number in (1, new)}
        replace_disk(grid, next(node for node in NODES if node not in leaders))
        grid.repeat("region", "list", until=lambda text: "comes first" in " ".join(text.split()))
        assert not region(grid, new)["slots"]
        set_cluster(grid, "move_mib_per_s=32")
        grid.wait("the split is complete", lambda: region(grid, new)["slots"] and grid.run("status"))
        check_agents(grid, AGENTS)


def test_a_nearly_full_cluster_accepts_writes_while_it_grows(afdg: Path) -> None:
    disk_mib, reserve_mib = 256, 32
    grid = Grid(afdg, spare=["node-4"], tls=False, regions=None)
    folder = mount_disks(grid, dict.fromkeys(NODES, disk_mib) | {"node-4": 2 * disk_mib})
    grid.configure(*NODES, disk_reserve_bytes=reserve_mib * MIB, checkpoints={"wal_bytes": 4 * MIB})
    agents = range(2_000)
    with grid:
        for first in agents[::100]:
            add_agents(grid, range(first, first + 100))
        stored = 0.95 * len(agents) * 50_000
        grid.answer(
            "region", "list", until=lambda regions: sum(one["stored_bytes"] for one in regions) > stored
        )
        for node in NODES:
            # A quarter of the data takes about 40 MiB.
            foreign = shutil.disk_usage(folder / node).free - (reserve_mib + 20) * MIB
            (folder / node / "foreign").write_bytes(bytes(foreign))

        def has_room(node: str) -> bool:
            # Once a node has measured its disk, it can be short of space until its next checkpoint.
            metrics, free = grid.metrics(node), shutil.disk_usage(folder / node).free
            return abs(metrics["afdg_disk_free_bytes"] - free) < MIB and not metrics["afdg_disk_is_short"]

        grid.wait("the disks have room", lambda: all(map(has_room, NODES)) and grid.run("status"))
        refusals = sum(grid.log(node).count("nearly full") for node in NODES)
        grid.start("node-4")
        accounts = (f"bank.v1.Account/a{number}" for number in itertools.count())

        def has_grown() -> bool:
            grid.output("call", next(accounts), "Deposit", '{"cents":1}')
            assert sum(grid.log(node).count("nearly full") for node in NODES) == refusals
            regions = grid.json("region", "list")
            is_busy = any(one["move"] or one["shift"] for one in regions)
            return not is_busy and sum("node-4" in one["replica_names"] for one in regions) >= 2

        grid.wait("node-4 has its share", has_grown)
        check_agents(grid, agents)
