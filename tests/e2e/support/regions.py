"""The regions of a cluster that adapts them to its nodes."""

import json

from support.grid import Grid

# The largest region of a balanced cluster has at most this many times the slots of the smallest.
IMBALANCE_MAX = 1.25


def is_settled(grid: Grid, nodes: list[str]) -> bool:
    """Returns whether there is one region per node, all of about the same size and on these nodes."""
    for name, process in grid.running.items():
        assert process.poll() is None, f"{name} has exited with {process.returncode}"
    status = grid.status()
    if not status.get("healthy") or status["regions"] != len(nodes):
        return False
    if status["shifts"] or status["region_changes"] or status["replicas_moving"]:
        return False
    regions = json.loads(grid.execute("region", "list", "-ojson").stdout or "[]")
    sizes = [sum(own["last"] - own["first"] + 1 for own in region["slots"]) for region in regions]
    used = {name for region in regions for name in region["replica_names"]}
    return len(sizes) == len(nodes) and max(sizes) <= IMBALANCE_MAX * min(sizes) and used == set(nodes)
