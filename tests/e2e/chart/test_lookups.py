"""What the chart decides from the objects in a cluster, with a mock of the Kubernetes API on loopback."""

import http.server
import json
import subprocess
import threading

import pytest
import yaml

from support import tools
from support.chart import CHART

NODE = "afdg-region-node"
KINDS = {
    "v1": ["ConfigMap", "PersistentVolumeClaim", "Pod", "Secret", "Service", "ServiceAccount"],
    "apps/v1": ["Deployment", "StatefulSet"],
    "batch/v1": ["Job"],
    "policy/v1": ["PodDisruptionBudget"],
}
# These need no further kinds, and no time to generate certificates.
VALUES = "tls.mode=off,networkPolicy.enabled=false,accessRules[0].who=*,accessRules[0].may=admin"


class Cluster(http.server.HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        groups = [
            {"name": name.partition("/")[0], "versions": [{"groupVersion": name, "version": "v1"}]}
            for name in KINDS
            if name != "v1"
        ]
        self.objects = {
            "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
            "/api": {"versions": ["v1"]},
            "/apis": {"groups": groups},
            "/apis/apps/v1/namespaces/grid/statefulsets": {"kind": "StatefulSetList", "items": []},
        }
        for version, kinds in KINDS.items():
            resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True} for kind in kinds]
            self.objects[prefix(version)] = {"groupVersion": version, "resources": resources}

    def put(self, kind, name, metadata=None, **fields):
        [version] = [version for version, kinds in KINDS.items() if kind in kinds]
        head = {"apiVersion": version, "kind": kind, "metadata": {"name": name} | (metadata or {})}
        self.objects[f"{prefix(version)}/namespaces/grid/{kind.lower()}s/{name}"] = head | fields

    def put_pods(self, stateful_set, states):
        for index, state in enumerate(states.split()):
            ready = {"type": "Ready", "status": str(state != "unready")}
            metadata = {"deletionTimestamp": "2026-01-01T00:00:00Z"} if state == "stopping" else {}
            if state != "missing":
                self.put("Pod", f"{stateful_set}-{index}", metadata, status={"conditions": [ready]})

    def render(self, *arguments):
        server = f"--kube-apiserver=http://127.0.0.1:{self.server_port}"
        options = ["--namespace=grid", "--dry-run=server", "--disable-openapi-validation", "--take-ownership"]
        command = [tools.helm(), "template", "afdg", CHART, server, *options, f"--set={VALUES}", *arguments]
        return subprocess.run(command, capture_output=True, text=True)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        found = self.server.objects.get(self.path.partition("?")[0])
        self.send_response(200 if found else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(found or {}).encode())

    def log_message(self, *_):
        pass


def prefix(version):
    return "/api/v1" if version == "v1" else f"/apis/{version}"


@pytest.fixture
def cluster(helm, scratch, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(scratch / "none"))
    monkeypatch.setenv("KUBECACHEDIR", str(scratch))
    with Cluster() as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        server.put("Deployment", "afdg-extension", status={"readyReplicas": 1})
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("name", "states", "stopped", "down"),
    [
        (NODE, "unready ready ready", 1, 0),
        (NODE, "ready missing ready", 2, 1),
        ("afdg-catalog", "stopping unready ready", 2, 0),
    ],
)
def test_an_upgrade_stops_no_pod_while_a_lower_one_is_down(cluster, name, states, stopped, down):
    cluster.put_pods(name, states)
    error = cluster.render("--is-upgrade").stderr
    assert f"would stop {name}-{stopped} while {name}-{down} is not ready" in error


@pytest.mark.parametrize(
    ("states", "policy"),
    [
        ("ready ready ready", "checked"),
        ("ready ready unready", "checked"),
        ("unready unready unready", "checked"),
        ("unready ready ready", "manual"),
        ("unready ready ready", "forced"),
    ],
)
def test_safe_upgrades_and_repairs_are_accepted(cluster, states, policy):
    cluster.put_pods(NODE, states)
    done = cluster.render("--is-upgrade", f"--set=updatePolicy={policy}")
    assert done.returncode == 0 and "afdg-update-check" not in done.stdout, done.stderr


def test_only_upgrades_that_replace_pods_are_checked(cluster):
    for document in yaml.safe_load_all(cluster.render().stdout):
        if document and document["kind"] == "StatefulSet":
            cluster.put("StatefulSet", document["metadata"]["name"], document["metadata"])
    cluster.put_pods(NODE, "unready ready ready")
    done = cluster.render("--is-upgrade", "--set=regionNode.replicas=5,extension.settings.log=debug")
    assert done.returncode == 0, done.stderr
    assert "would stop" in cluster.render("--is-upgrade", "--set=regionNode.settings.log=debug").stderr


def put_version(cluster, version):
    cluster.put("StatefulSet", "afdg-catalog", {"labels": {"app.kubernetes.io/version": version}})


def test_a_grid_below_the_floor_is_only_updated_by_a_full_stop(cluster):
    # The charts of 0.1.1 and 0.1.2 have this version.
    put_version(cluster, "0.1.0")
    error = cluster.render("--is-upgrade").stderr
    assert "take a backup, stop all servers, and start the new program" in error
    cluster.put("Deployment", "afdg-extension", status={})
    done = cluster.render("--is-upgrade")
    assert done.returncode == 0 and "afdg-update-check" not in done.stdout, done.stderr


@pytest.mark.parametrize(("version", "is_asked"), [("0.1.3", True), ("0.2.0", False), ("0.2.1", False)])
def test_a_job_asks_for_the_format_only_if_it_may_be_below_the_floor(cluster, version, is_asked):
    put_version(cluster, version)
    done = cluster.render("--is-upgrade")
    assert done.returncode == 0 and ("afdg-update-check" in done.stdout) == is_asked, done.stderr


def test_only_a_grid_without_volumes_needs_its_initial_servers(cluster):
    assert "would wait forever" in cluster.render("--set=bootstrap.nodes=5").stderr
    cluster.put("PersistentVolumeClaim", "data-afdg-catalog-0")
    done = cluster.render("--set=bootstrap.nodes=5")
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("ready_extensions", [0, 1])
def test_the_upgrade_of_a_grid_that_is_down_needs_no_grid(cluster, ready_extensions):
    cluster.put("Deployment", "afdg-extension", status={"readyReplicas": ready_extensions})
    cluster.put_pods(NODE, "ready ready ready" if ready_extensions else "ready unready ready")
    done = cluster.render(
        "--is-upgrade", "--set=regionNode.workers.files={a.py},regionNode.workers.checkTypes=true"
    )
    assert done.returncode == 0, done.stderr
    assert ("afdg-type-check" in done.stdout) == bool(ready_extensions)
    assert done.stdout.count("partition: 0") == (0 if ready_extensions else 2)


@pytest.mark.parametrize(
    ("day", "succeeded", "is_repeated"),
    [(2, 1, False), (2, 0, True), (1, 1, True)],
    ids=["done", "failed", "old"],
)
def test_upgrades_repeat_a_restore_until_it_has_succeeded(cluster, day, succeeded, is_repeated):
    cluster.put("StatefulSet", "afdg-catalog", {"creationTimestamp": "2026-01-02T00:00:00Z"})
    cluster.put(
        "Job",
        "afdg-restore",
        {"creationTimestamp": f"2026-01-0{day}T00:01:00Z"},
        status={"succeeded": succeeded},
    )
    done = cluster.render("--is-upgrade", "--set=restore.existingClaim=backups")
    assert done.returncode == 0, done.stderr
    assert ("name: afdg-restore" in done.stdout) == is_repeated


def test_an_upgrade_creates_the_token_for_connect_and_then_keeps_it(cluster):
    name = "afdg-connect-rest-token"

    def token():
        connect = "connect.enabled=true,connect.image.repository=kafka,connect.image.tag=4"
        done = cluster.render("--is-upgrade", f"--set=extension.kafka.enabled=true,{connect}")
        assert done.returncode == 0, done.stderr
        [secret] = [one for one in yaml.safe_load_all(done.stdout) if one and one["metadata"]["name"] == name]
        return secret["data"]["token"]

    first = token()
    assert token() != first
    cluster.put("Secret", name, data={"token": first})
    assert token() == first
