"""The chart's release, with the names that the docs use."""

import contextlib
import functools
import itertools
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from support import tools

from . import images
from .cluster import WAIT_SECONDS_MAX, Cluster

NAME = "afdg"
NAMESPACE = "afdg"
CHART = "deploy/helm/afdg"
TAG = yaml.safe_load((tools.ROOT / CHART / "Chart.yaml").read_text())["appVersion"]
IMAGE = f"{images.AFDG_REPOSITORY}:{TAG}"
CLIENT_TLS = "/run/afdg-tls"
SERVERS = "app.kubernetes.io/component in (catalog,region-node,extension)"


def one_machine() -> dict[str, Any]:
    """Returns the values with which all pods fit on one small machine. Their limits stay the default ones."""
    values: dict[str, Any] = {"separateMachines": False}
    for role in ["catalog", "regionNode", "extension"]:
        values[role] = {"resources": {"requests": {"cpu": "100m", "memory": "256Mi"}}}
    return values


class HelmRelease:
    """A release that may be installed. Its values are in `values.yaml`, in the folder of the clients."""

    def __init__(self, cluster: Cluster, program: Path) -> None:
        self.cluster = cluster
        self._values: dict[str, Any] = {}
        self.set_values(one_machine() | {"image": {"repository": images.AFDG_REPOSITORY}})
        cluster.load_image(functools.partial(images.write_afdg, program=program, tag=TAG))
        (cluster.work / "afdg").symlink_to(program)
        # For the names of clients.
        self.numbers = itertools.count()
        self.move_to(NAMESPACE)

    def move_to(self, namespace: str) -> None:
        """Creates a namespace, in which all further commands run."""
        self.namespace = namespace
        self.cluster.run("kubectl", "create", "namespace", namespace)
        self.kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")

    def set_values(self, changes: dict[str, Any]) -> None:
        self._values = _merged(self._values, changes)
        (self.cluster.work / "values.yaml").write_text(yaml.safe_dump(self._values))

    def install(self) -> None:
        self.helm("install", NAME, CHART, "--values=values.yaml", "--wait")
        self.wait_until_healthy()

    def upgrade(self, *options: str) -> None:
        self.helm("upgrade", NAME, CHART, "--values=values.yaml", *options)

    def attempt_upgrade(self, *options: str) -> subprocess.CompletedProcess[str]:
        arguments = ["upgrade", NAME, CHART, "--values=values.yaml", *options]
        return self.cluster.attempt("helm", f"--namespace={self.namespace}", *arguments)

    def helm(self, *arguments: str) -> str:
        return self.cluster.run("helm", f"--namespace={self.namespace}", *arguments)

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.cluster.run("kubectl", f"--namespace={self.namespace}", *arguments, stdin=stdin)

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", *arguments, "--output=json"))

    def afdg(self, *arguments: str) -> str:
        """Runs `afdg` as the chart's client, which must succeed, and returns its output."""
        return self.cluster.run(*self._client(), *arguments)

    def start_client(self, name: str, image: str) -> None:
        """Starts an idle pod with the files of the chart's client in CLIENT_TLS, unless it exists."""
        if self.kubectl("get", "pod", name, "--ignore-not-found"):
            return
        container = {
            "name": name,
            "image": image,
            "command": ["sleep", "infinity"],
            "env": [
                {"name": "AFDG_TLS", "value": CLIENT_TLS},
                {"name": "AFDG_ENDPOINT", "value": f"https://afdg-extension.{self.namespace}:7400"},
            ],
            "volumeMounts": [{"name": "tls", "mountPath": CLIENT_TLS}],
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        }
        spec = {
            "containers": [container],
            "volumes": [{"name": "tls", "secret": {"secretName": "afdg-tls-client"}}],
            "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
            "tolerations": [{"operator": "Exists"}],
            "enableServiceLinks": False,
            "terminationGracePeriodSeconds": 0,
        }
        metadata = {"name": name, "namespace": self.namespace}
        self.cluster.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        self.kubectl("wait", f"pod/{name}", "--for=condition=Ready", f"--timeout={WAIT_SECONDS_MAX}s")

    def servers(self) -> dict[str, tuple[str, int]]:
        """Returns the id and the number of restarts of each server's pod."""
        return {
            pod["metadata"]["name"]: (
                pod["metadata"]["uid"],
                sum(status["restartCount"] for status in pod["status"].get("containerStatuses", [])),
            )
            for pod in self.get("pods", f"--selector={SERVERS}")["items"]
        }

    def wait_until_healthy(self) -> None:
        for workload in ["statefulset/afdg-catalog", "statefulset/afdg-region-node", "deploy/afdg-extension"]:
            self.kubectl("rollout", "status", workload, f"--timeout={WAIT_SECONDS_MAX}s")
        self.cluster.wait_until("the grid is healthy", self.is_healthy)

    def is_healthy(self) -> bool:
        return self.cluster.attempt(*self._client(), "status").returncode == 0

    def job_succeeds(self, name: str) -> bool:
        """Waits for the end of a job, and returns its result."""

        def results() -> set[str]:
            conditions = self.get("job", name)["status"].get("conditions", [])
            return {condition["type"] for condition in conditions} & {"Complete", "Failed"}

        self.cluster.wait_until(f"the job {name} has ended", results)
        return results() == {"Complete"}

    @contextlib.contextmanager
    def port_forward(self, command: str) -> Iterator[None]:
        """Runs a command line with `kubectl port-forward`."""
        shell = self.cluster.inside("sh", "-c", f"exec {command}")
        with subprocess.Popen(shell, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdout and process.stdout.readline().startswith("Forwarding"), command
                yield
            finally:
                process.kill()

    def _client(self) -> list[str]:
        """Returns the command line of `afdg` in the client's pod, which it starts if necessary."""
        self.start_client("operator", IMAGE)
        return ["kubectl", f"--namespace={self.namespace}", "exec", "operator", "--", "afdg"]


def _merged(base: Any, changes: Any) -> Any:
    if not (isinstance(base, dict) and isinstance(changes, dict)):
        return changes
    return base | {name: _merged(base.get(name), value) for name, value in changes.items()}
