"""Upgrades from a released chart, and while pod 0 of a StatefulSet is down or refilling."""

import functools
import json
import shlex

import pytest
import yaml

from support import programs, tools

from . import documents, images, load
from .grid import CHART, NAME, HelmRelease

pytestmark = pytest.mark.kubernetes

COUNTER = "counter.v1.Counter/updates"
SETS = {"catalog": "afdg-catalog", "regionNode": "afdg-region-node"}


def test_a_released_chart_is_upgraded_with_its_values(grid: HelmRelease) -> None:
    commit = programs.PREVIOUS_RELEASE
    archive = shlex.join(["git", "-C", str(tools.ROOT), "archive", f"{commit}:{CHART}"])
    grid.cluster.shell(f"mkdir released && {archive} | tar --extract --directory released")
    tag = yaml.safe_load((grid.cluster.work / "released/Chart.yaml").read_text())["appVersion"]
    grid.cluster.load_image(functools.partial(images.write_afdg, program=programs.binary_of(commit), tag=tag))
    grid.helm("install", NAME, "./released", "--values=values.yaml", "--wait")
    grid.afdg("call", COUNTER, "Add", '{"delta":7}')

    with load.calls(grid, "counter.v1.Counter", "Add", '{"delta":1}') as outcomes:
        grid.helm("upgrade", NAME, CHART, "--reuse-values", "--wait")
        grid.wait_until_healthy()
    assert outcomes.errors == []
    grid.helm("test", NAME)
    assert "open to everyone by rule 1" in grid.afdg("cluster", "upgrade", "--reason=test")
    assert '"7"' in grid.afdg("call", COUNTER, "Get")


def test_an_upgrade_is_refused_until_pod_0_is_repaired(grid: HelmRelease) -> None:
    grid.install()
    grid.afdg("call", COUNTER, "Add", '{"delta":7}')
    assert _update_check_succeeds(grid)

    for role, name in SETS.items():
        _break_pod_0(grid, role)
        before = grid.servers()
        grid.set_values({role: {"resources": {"limits": {"memory": "5Gi"}}}})
        refused = grid.attempt_upgrade()
        assert refused.returncode != 0
        assert f"would stop {name}-1 while {name}-0 is not ready" in refused.stderr
        assert not _update_check_succeeds(grid)
        assert grid.servers() == before

        repair = documents.code(documents.CHART_README, "updatePolicy=manual")
        *first_steps, last_step = repair.replace(SETS["regionNode"], name).splitlines()
        grid.cluster.shell("\n".join(first_steps))
        repaired = grid.servers()
        assert _changed(before, repaired) == {f"{name}-0"}
        grid.cluster.shell(last_step)
        grid.wait_until_healthy()
        assert _changed(repaired, grid.servers()) == {f"{name}-1", f"{name}-2"}
        assert '"7"' in grid.afdg("call", COUNTER, "Get")


def test_an_upgrade_is_refused_until_pod_0_has_refilled_a_new_volume(grid: HelmRelease) -> None:
    grid.install()
    lost = _live_nodes(grid)["afdg-region-node-0"]
    grid.set_values({"regionNode": {"resources": {"limits": {"memory": "5Gi"}}}})
    grid.kubectl("delete", "persistentvolumeclaim", "data-afdg-region-node-0", "--wait=false")
    grid.kubectl("delete", "pod", "afdg-region-node-0")
    assert "while afdg-region-node-0 is not ready" in grid.attempt_upgrade().stderr

    grid.cluster.wait_until(
        "the upgrade is accepted", lambda: grid.attempt_upgrade("--dry-run=server").returncode == 0
    )
    regions = json.loads(grid.afdg("region", "list", "-o", "json"))
    nodes = set(_live_nodes(grid).values())
    assert len(nodes) == 3 and lost not in nodes
    assert {frozenset(map(int, region["replicas"])) for region in regions} == {frozenset(nodes)}


def test_a_forced_upgrade_stops_pod_2_although_pod_0_is_down(grid: HelmRelease) -> None:
    """Shows that Kubernetes itself does not wait, which is the reason for both safeguards."""
    grid.set_values({"regionNode": {"stopWaitSeconds": 0}})
    grid.install()
    _break_pod_0(grid, "regionNode")
    before = grid.servers()
    grid.set_values({"regionNode": {"resources": {"limits": {"memory": "5Gi"}}}})
    grid.upgrade("--set=updatePolicy=forced")
    grid.cluster.wait_until(
        "pod 2 is stopped", lambda: "afdg-region-node-2" in _changed(before, grid.servers())
    )
    assert grid.get("pod", "afdg-region-node-0")["status"]["phase"] == "Pending"


def _break_pod_0(grid: HelmRelease, role: str) -> None:
    """Replaces pod 0 with one that no machine can run."""
    grid.upgrade("--set=updatePolicy=manual", f"--set={role}.podTemplate.spec.nodeSelector.disk=none")
    grid.kubectl("delete", "pod", f"{SETS[role]}-0")
    grid.cluster.wait_until("pod 0 exists again", lambda: f"{SETS[role]}-0" in grid.servers())
    grid.cluster.wait_until("the grid misses pod 0", lambda: not grid.is_healthy())


def _update_check_succeeds(grid: HelmRelease) -> bool:
    """Runs the job that replaces the check if a tool such as Argo CD renders the chart."""
    job = grid.helm(
        "template", NAME, CHART, "--values=values.yaml", "--show-only=templates/check-update.yaml"
    )
    grid.kubectl("create", "--filename=-", stdin=job)
    succeeded = grid.job_succeeds("afdg-update-check")
    grid.kubectl("delete", "job", "afdg-update-check")
    return succeeded


def _live_nodes(grid: HelmRelease) -> dict[str, int]:
    nodes = json.loads(grid.afdg("node", "list", "-o", "json"))
    return {node["name"]: int(node["id"]) for node in nodes if node["state"] == "live"}


def _changed(before: dict[str, tuple[str, int]], after: dict[str, tuple[str, int]]) -> set[str]:
    return {name for name in before | after if before.get(name) != after.get(name)}
