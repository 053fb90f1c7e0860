"""Crashes and changes of the cluster. Each is an attempt for `repeat_until_it_overlaps`."""

import random
from typing import Any

from streams.delivery import Delivery, now_ms
from support.grid import REASON, SPARE_NODE, Grid
from support.regions import is_settled


class Faults:
    def __init__(self, grid: Grid, delivery: Delivery) -> None:
        self._grid, self._delivery = grid, delivery

    def kill_a_leader(self) -> str | None:
        leader = self._region_with_readers()["leader_name"]
        killed_ms = self._delivery.surge()
        self._grid.kill(leader)
        self._restart_after_failover(leader)
        in_flight = self._delivery.in_flight_at(killed_ms)
        return f"{in_flight:,} purchases in flight" if in_flight else None

    def add_a_node(self) -> str:
        """The catalog moves replicas and shifts slots by itself. There can be only one attempt."""
        began_ms = self._delivery.surge()
        self._grid.start(SPARE_NODE)
        self._grid.wait("each node has one region", lambda: is_settled(self._grid, self._grid.nodes))
        delivered = self._delivery.delivered_between(began_ms, now_ms())
        assert delivered, "no purchase was delivered while the cluster grew"
        return f"{delivered:,} purchases delivered meanwhile"

    def split_and_kill_during_the_merge(self) -> str | None:
        grid, delivery = self._grid, self._delivery
        # Otherwise, the catalog would undo the split.
        grid.output("cluster", "set", "regions_per_node=0", REASON)
        source, regions = str(self._region_with_readers()["id"]), grid.answer("status")["regions"]
        # The catalog refuses a split while a node is suspect.
        grid.answer("region", "split", source, "--dry-run")
        began_ms = delivery.surge()
        new = grid.answer("region", "split", source, REASON)["new_region"]
        self._wait_for_regions(regions + 1)
        delivered = delivery.delivered_between(began_ms, now_ms())

        # The merge moves the readers that the source has kept.
        leader = grid.answer("region", "describe", source, until=lambda it: it["leader_name"])["leader_name"]
        delivery.surge()
        grid.answer("region", "merge", source, f"--into={new}", REASON)
        killed_ms = now_ms()
        grid.kill(leader)
        was_merging = grid.status().get("region_changes")
        self._restart_after_failover(leader)
        self._wait_for_regions(regions)
        in_flight = delivery.in_flight_at(killed_ms)
        if not (delivered and was_merging and in_flight):
            return None
        return f"{delivered:,} purchases delivered during the split, {in_flight:,} in flight at the kill"

    def _region_with_readers(self) -> Any:
        partitions = self._grid.answer("topic", "describe", "purchases")["partitions"]
        region = str(random.choice(partitions)["region"])
        return self._grid.answer("region", "describe", region, until=lambda it: it["leader_name"])

    def _restart_after_failover(self, node: str) -> None:
        self._grid.answer("region", "list", until=lambda all_: node not in [it["leader_name"] for it in all_])
        self._grid.start(node)
        self._grid.answer("status", until=lambda status: status["healthy"])

    def _wait_for_regions(self, count: int) -> None:
        def is_complete(status: Any) -> bool:
            return status["regions"] == count and not status["region_changes"] and not status["shifts"]

        self._grid.answer("status", until=is_complete)
