"""The chart's values for agents in Python and TypeScript, rendered without a cluster."""

import pytest

from support.chart import EVERYTHING, PYTHON_AGENTS, Refused, render
from support.manifests import pod_spec

pytestmark = pytest.mark.usefixtures("helm")

NODES, CHECK = ("StatefulSet", "afdg-region-node"), ("Job", "afdg-type-check")


def pods(region_node=None, **values):
    region_node = PYTHON_AGENTS["regionNode"] | (region_node or {})
    rendered = render(values={"regionNode": region_node, "tls": {"mode": "secrets"}} | values)
    found = {(document["kind"], document["metadata"]["name"]): document for document in rendered}
    return {name: pod_spec(found[name]) for name in [NODES, CHECK] if name in found}


def variables(container):
    return {variable["name"]: variable.get("value") for variable in container["env"]}


def test_nodes_and_the_type_check_run_the_same_files_with_a_writable_home():
    found = pods({"workers": EVERYTHING["regionNode"]["workers"]})
    files = ["--worker=cart.py", "--worker=stock/stock.ts", "--proto=api"]
    [node], [check] = found[NODES]["containers"], found[CHECK]["containers"]
    assert node["args"] == ["--config", "/etc/afdg/region-node.toml", *files]
    endpoint = "https://afdg-extension:7400"
    assert check["command"] + check["args"] == ["afdg", "type", "check", "--endpoint", endpoint, *files]
    assert check["image"] == node["image"] == "shop/agents:1.4"
    assert "AFDG_TLS" in variables(check)
    settings = {"AFDG_WORKERS": "3", "AFDG_WORKER_MEMORY_MIB": "500", "AFDG_WORKER_HANG_MS": "3600000"}
    for pod in found.values():
        [container] = pod["containers"]
        assert (settings | {"HOME": "/tmp"}).items() <= variables(container).items()
        assert {"name": "temporary", "mountPath": "/tmp"} in container["volumeMounts"]
        assert {"name": "temporary", "emptyDir": {"sizeLimit": "5Gi"}} in pod["volumes"]
        assert container["securityContext"]["readOnlyRootFilesystem"]


@pytest.mark.parametrize(
    ("requested", "limit", "mebibytes"),
    [("4Gi", "4Gi", [4096, 4096]), ("1.5Gi", "2G", [1536, 1908]), ("512Mi", 2**33, [512, 8192])],
)
def test_the_memory_of_all_workers_and_their_replacements_is_added(requested, limit, mebibytes):
    workers = {"files": ["a.py", "b.ts"], "count": 3, "memoryMib": 500}
    resources = {"requests": {"memory": requested}, "limits": {"memory": limit}}
    [node] = pods({"workers": workers, "resources": resources})[NODES]["containers"]
    found = [node["resources"][kind]["memory"] for kind in ["requests", "limits"]]
    assert found == [f"{own + 2 * 4 * 500}Mi" for own in mebibytes]


def test_memory_in_an_unknown_unit_is_refused():
    with pytest.raises(Refused, match="write it like 4Gi"):
        pods({"resources": {"limits": {"memory": "4GB"}}})


def test_without_files_the_pods_have_nothing_of_workers():
    [(name, pod)] = pods({"workers": {"count": 3, "proto": "api", "checkTypes": True}}).items()
    [node] = pod["containers"]
    assert name == NODES and node["resources"]["limits"]["memory"] == "4Gi"
    assert "worker" not in str(pod).lower() and "/tmp" not in str(pod)


def test_the_type_check_does_not_block_a_repair_or_an_accepted_change():
    assert CHECK not in pods(updatePolicy="manual")
    assert CHECK not in pods({"settings": {"accept_incompatible_types": True}})
    assert CHECK not in pods({"drain": {"enabled": False}})
