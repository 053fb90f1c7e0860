"""The routes that remove or replace region nodes without an upgrade."""

import json

import pytest

from . import load
from .grid import NAME, HelmRelease

pytestmark = pytest.mark.kubernetes

COUNTER = "counter.v1.Counter"
NODES = "app.kubernetes.io/component=region-node"


def test_no_route_that_stops_several_nodes_fails_a_call(grid: HelmRelease) -> None:
    grid.install()
    with load.calls(grid, COUNTER, "Add", '{"delta":1}') as outcomes:
        _scale_up(grid)
        grid.helm("rollback", NAME, "1", "--wait")
        _await_nodes(grid, 3)

        grid.kubectl("delete", "pods", f"--selector={NODES}")
        grid.wait_until_healthy()

        _scale_up(grid)
        grid.kubectl("scale", "statefulset/afdg-region-node", "--replicas=3")
        grid.cluster.wait_until(
            "two pods are gone", lambda: len(grid.get("pods", f"--selector={NODES}")["items"]) == 3
        )
        grid.afdg("node", "drain", "--above=afdg-region-node-2", "--wait", "--reason=scaled")
        _await_nodes(grid, 3)
    assert outcomes.errors == []
    totals = [json.loads(grid.afdg("call", f"{COUNTER}/{key}", "Get"))["value"] for key in range(load.KEYS)]
    assert sum(map(int, totals)) == outcomes.successes


def _scale_up(grid: HelmRelease) -> None:
    grid.upgrade("--set=regionNode.replicas=5", "--wait")
    _await_nodes(grid, 5)


def _await_nodes(grid: HelmRelease, count: int) -> None:
    """Waits until exactly this many nodes are listed, and each has its share of the replicas."""

    def is_settled() -> bool:
        nodes = json.loads(grid.afdg("node", "list", "-o", "json"))
        return [node["replicas"] for node in nodes if not node["has_left"]] == [3] * count

    grid.cluster.wait_until(f"{count} nodes have the replicas", is_settled)
    grid.wait_until_healthy()
