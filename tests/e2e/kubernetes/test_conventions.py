"""The values that a platform's team sets, and the questions of an operator who has only `kubectl`."""

import functools
import json
from pathlib import Path

import pytest

from . import documents, images, load
from .grid import HelmRelease

pytestmark = pytest.mark.kubernetes

COUNTER = "counter.v1.Counter"
TAG = 20270103
OWNER = {"example.com/owner": "shop"}
BALANCER = {"type": "LoadBalancer", "loadBalancerClass": "example.com/any", "externalTrafficPolicy": "Local"}
CONSOLE = "afdg-console.afdg.svc.example.internal"


def test_the_values_of_a_platform_are_applied_and_can_be_changed(afdg: Path, grid: HelmRelease) -> None:
    grid.cluster.load_image(functools.partial(images.write_afdg, program=afdg, tag=str(TAG)))
    grid.set_values({
        "image": {"tag": TAG},
        "clusterDomain": "example.internal",
        "commonLabels": {"team": "one"},
        "serviceAccount": {"annotations": OWNER},
        "catalog": {"storage": {"annotations": OWNER}},
        "extension": {"service": BALANCER, "console": {"enabled": True}},
    })  # fmt: skip
    grid.install()
    assert BALANCER.items() <= grid.get("service", "afdg-extension")["spec"].items()
    for annotated in ["serviceaccount/afdg", "pvc/data-afdg-catalog-0"]:
        assert OWNER.items() <= grid.get(annotated)["metadata"]["annotations"].items()
    _check_console(grid)

    with load.calls(grid, COUNTER, "Add", '{"delta":1}') as outcomes:
        _check_questions(grid)
        grid.set_values({"commonLabels": {"team": "two"}, "regionNode": {"storage": {"annotations": OWNER}}})
        grid.kubectl("delete", "statefulset", "afdg-region-node", "--cascade=orphan")
        grid.upgrade("--wait")
        grid.wait_until_healthy()
    assert outcomes.errors == []
    labelled = {pod["metadata"]["name"] for pod in grid.get("pods", "--selector=team=two")["items"]}
    assert labelled == set(grid.servers())
    assert json.loads(grid.afdg("agent", "count", "-o", "json"))["types"] == {COUNTER: load.KEYS}

    # The nodes don't wait for each other while the whole grid stops. This limit is half of their own.
    grid.cluster.run("kubectl", "delete", "namespace", grid.namespace, "--timeout=300s")


def _check_console(grid: HelmRelease) -> None:
    grid.cluster.shell(documents.code(documents.CHART_README, "> ca.crt"))
    with grid.port_forward(documents.code("docs/operate/tools.md", "port-forward")):
        curl = ["curl", "--silent", "--show-error", "--cacert", "ca.crt"]
        page = grid.cluster.run(*curl, "--resolve", f"{CONSOLE}:7480:127.0.0.1", f"https://{CONSOLE}:7480")
    assert "<title>AFDG" in page


def _check_questions(grid: HelmRelease) -> None:
    in_pod = ["kubectl", f"--namespace={grid.namespace}", "exec", "afdg-region-node-0", "--", "afdg"]
    assert "no problems" in grid.cluster.run(*in_pod, "status", "--wait")
    assert grid.cluster.run(*in_pod, "node", "may-stop", "afdg-region-node-0").startswith("yes")
    servers = json.loads(grid.cluster.run(*in_pod, "cluster", "servers", "-o", "json"))
    assert {server["name"] for server in servers if server["role"] != "catalog"} == {
        name for name in grid.servers() if "catalog" not in name
    }
    assert {f"afdg {server['version']}\n" for server in servers} == {grid.afdg("--version")}

    with grid.port_forward(f"kubectl --namespace {grid.namespace} port-forward service/afdg-extension 7400"):
        plaintext = grid.cluster.attempt("afdg", "status", "--endpoint=localhost:7400")
    assert "requires TLS" in " ".join(plaintext.stderr.split()), plaintext
