"""Connect workers and an export, with TLS and access rules."""

import base64
import json

import pytest

from . import images
from .grid import NAMESPACE, HelmRelease

pytestmark = pytest.mark.kubernetes

REST = "http://127.0.0.1:8083"
FORWARD = f"kubectl --namespace {NAMESPACE} port-forward service/afdg-connect 8083"
STATUS_ONLY = ["--output", "/dev/null", "--write-out", "%{http_code}"]
# Every worker has this file.
FILE = "/etc/connect/log4j.properties"
CONNECTOR = {
    "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
    "file": "${env:INPUT_FILE}",
    "topic": "lines",
    "topic.creation.default.partitions": "1",
    "topic.creation.default.replication.factor": "-1",
}


def test_a_file_goes_through_workers_and_an_export_to_a_volume(grid: HelmRelease) -> None:
    grid.set_values({"extension": {"kafka": {"enabled": True}}})
    grid.install()
    grid.afdg("rule", "add", "cert:afdg-connect", "admin", "--reason=helm")

    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    metadata = {"name": "archive", "namespace": NAMESPACE}
    grid.cluster.create(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim}
    )
    grid.kubectl("create", "secret", "generic", "files", f"--from-literal=INPUT_FILE={FILE}")
    grid.cluster.load_image(images.write_connect)
    repository, tag = images.CONNECT.split(":")
    connect = {
        "enabled": True,
        "image": {"repository": repository, "tag": tag},
        "environmentSecret": "files",
        # All plugins of this image have manifests, which saves a scan of the jars.
        "properties": {"plugin.discovery": "service_load"},
        "resources": {"requests": {"cpu": "50m", "memory": "256Mi"}},
    }
    export = {"topic": "lines", "existingClaim": "archive", "writeWithin": "1s"}
    grid.set_values({"connect": connect, "exports": [export]})
    grid.upgrade("--wait", "--timeout=10m")

    def succeeds(*arguments: str) -> bool:
        return grid.cluster.attempt("curl", "--fail", "--noproxy", "*", *arguments).returncode == 0

    with grid.port_forward(FORWARD):
        request = ["--request", "PUT", "--json", json.dumps(CONNECTOR), f"{REST}/connectors/file/config"]
        token = base64.b64decode(grid.get("secret/afdg-connect-rest-token")["data"]["token"]).decode()
        user = ["--user", f"connect:{token}"]
        grid.cluster.wait_until("the connector is created", lambda: succeeds(*user, *request))
        assert grid.cluster.run("curl", "--silent", "--noproxy", "*", *STATUS_ONLY, *request) == "401"

    def exported() -> list[str]:
        script = """for file in /var/lib/afdg-exports/exports/lines-*/0/*.jsonl; do
            [ ! -e "$file" ] || while read -r line; do printf '%s\\n' "$line"; done < "$file"
        done"""
        lines = grid.kubectl("exec", "deploy/afdg-export-lines", "--", "sh", "-c", script).splitlines()
        return [json.loads(line)["value"] for line in lines]

    expected = grid.get("configmap/afdg-connect")["data"]["log4j.properties"].splitlines()
    grid.cluster.wait_until("the file is exported", lambda: exported()[: len(expected)] == expected)
