"""The routes that remove or replace servers without an upgrade."""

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
    _check_totals(grid, outcomes)


def test_a_missing_image_and_changes_of_the_catalog_are_undone(grid: HelmRelease) -> None:
    grid.install()
    with load.calls(grid, COUNTER, "Add", '{"delta":1}') as outcomes:
        failed = grid.attempt_upgrade("--set=image.tag=typo", "--wait", "--timeout=30s")
        assert failed.returncode != 0 and not grid.is_healthy()
        grid.helm("rollback", NAME, "1", "--wait")
        grid.wait_until_healthy()

        grid.upgrade("--set=catalog.replicas=5", "--wait")
        grid.cluster.wait_until("the catalog has five servers", lambda: _catalog_servers(grid) == 5)
        grid.helm("rollback", NAME, "1", "--wait")
        grid.wait_until_healthy()
        assert _catalog_servers(grid) == 3

        # Catalog servers don't wait for each other, because calls don't need them.
        grid.kubectl("scale", "statefulset/afdg-catalog", "--replicas=1")
        grid.kubectl("wait", "pod/afdg-catalog-1", "pod/afdg-catalog-2", "--for=delete", "--timeout=120s")
        assert not grid.is_healthy()
        grid.kubectl("scale", "statefulset/afdg-catalog", "--replicas=3")
        grid.wait_until_healthy()
    _check_totals(grid, outcomes)


def test_an_operator_ends_the_wait_of_a_node(grid: HelmRelease) -> None:
    grid.install()
    grid.kubectl("scale", "statefulset/afdg-region-node", "--replicas=2")
    grid.kubectl("wait", "pod/afdg-region-node-2", "--for=delete", "--timeout=120s")
    before = grid.servers()["afdg-region-node-1"]
    grid.kubectl("delete", "pod", "afdg-region-node-1", "--wait=false")
    grid.cluster.wait_until(
        "the node waits", lambda: "until it can stop safely" in grid.kubectl("logs", "afdg-region-node-1")
    )
    grid.afdg("call", f"{COUNTER}/0", "Add", '{"delta":7}')
    # The command may end with its container.
    grid.cluster.attempt(
        "kubectl", f"--namespace={grid.namespace}", "exec", "afdg-region-node-1", "--", "sh", "-c", "kill 1"
    )
    grid.cluster.wait_until("the pod is replaced", lambda: grid.servers().get("afdg-region-node-1") != before)
    grid.kubectl("scale", "statefulset/afdg-region-node", "--replicas=3")
    grid.wait_until_healthy()
    assert '"7"' in grid.afdg("call", f"{COUNTER}/0", "Get")


def _catalog_servers(grid: HelmRelease) -> int:
    servers = json.loads(grid.afdg("catalog", "list", "-o", "json"))
    return sum(server["state"] in {"leader", "follower"} for server in servers)


def _check_totals(grid: HelmRelease, outcomes: load.Outcomes) -> None:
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
