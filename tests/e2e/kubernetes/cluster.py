"""Starts a cluster, and runs its clients."""

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from support import tools

from . import daemons, images, requirements
from .network import Network

# Time limit of each wait. It is generous because the cluster may share two cores with a compiler.
WAIT_SECONDS_MAX = 300
# Volumes are not used again after their claims are deleted.
VOLUMES = 24
LOG_LINES_SHOWN = 20


class Cluster:
    """A running cluster. Its clients run in the folder `work`, which is on PATH and links to `deploy`."""

    def __init__(self, folder: Path, keeper: subprocess.Popen[bytes]) -> None:
        self.folder = folder
        self.keeper = keeper
        self.work = folder / "work"

    @classmethod
    @contextlib.contextmanager
    def start(cls, folder: Path, network: Network) -> Iterator["Cluster"]:
        """Runs a cluster with a ready node and free volumes. `folder` is created, and deleted at the end."""
        if lacks := requirements.missing(network):
            raise RuntimeError(f"can't build a Kubernetes cluster on this machine without {'; '.join(lacks)}")
        for install in [tools.kubernetes, tools.containerd, tools.helm]:
            install()
        command = [sys.executable, "-m", "kubernetes.keeper", str(folder), str(network.version)]
        # In its own session, the keeper survives a signal to the tests' process group.
        with subprocess.Popen(
            command, cwd=Path(__file__).parents[1], stdin=subprocess.PIPE, start_new_session=True
        ) as keeper:
            cluster = cls(folder, keeper)
            try:
                cluster._prepare()
                yield cluster
            finally:
                keeper.communicate()
        assert keeper.returncode == 0, f"the cluster in {folder} was not removed"

    def run(self, *command: str | Path, stdin: str = "") -> str:
        """Runs a command that must succeed, and returns its output."""
        done = self.attempt(*command, stdin=stdin)
        assert done.returncode == 0, f"{command} has failed:\n{done.stdout}{done.stderr}"
        return done.stdout

    def attempt(self, *command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.inside(*command), input=stdin, capture_output=True, text=True)

    def shell(self, script: str) -> str:
        return self.run("bash", "-euo", "pipefail", "-c", script)

    def inside(self, *command: str | Path) -> list[str | Path]:
        """Returns a command line that runs `command` in the cluster's network, with `kubectl` and `helm`."""
        variables = [
            f"PATH={self.work}:{tools.kubernetes()}:{tools.helm().parent}:{os.environ['PATH']}",
            f"KUBECONFIG={self.folder / daemons.KUBECONFIG}",
            f"HOME={self.work}",
        ]
        namespace = f"/proc/{(self.folder / 'pid').read_text()}/ns/net"
        # Without this machine's variables, such as those for proxies.
        environment = ["env", "--ignore-environment", f"--chdir={self.work}", *variables]
        return ["nsenter", f"--net={namespace}", *environment, *command]

    def create(self, *objects: dict[str, Any]) -> None:
        manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        self.run("kubectl", "create", "--filename=-", stdin=manifest)

    def load_image(self, write: Callable[[Path], None]) -> None:
        archive = self.folder / "image.tar"
        write(archive)
        options = [f"--address={self.folder / daemons.CONTAINERD_SOCKET}", "--namespace=k8s.io"]
        self.run(tools.containerd() / "usr/bin/ctr", *options, "images", "import", archive)
        archive.unlink()

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not condition():
            assert self.keeper.poll() is None, f"the cluster has stopped before {what}"
            assert time.monotonic() < deadline, f"not within {WAIT_SECONDS_MAX} s: {what}"
            time.sleep(1)

    def print_state(self) -> None:
        """Prints the pods, the warnings about them and the ends of their logs."""
        for what in [
            ["pods", "--output=wide"],
            ["events", "--field-selector=type=Warning,reason!=Unhealthy"],
        ]:
            print(self.attempt("kubectl", "get", "--all-namespaces", *what).stdout)
        for log in sorted(self.folder.glob("var/log/pods/*/*/*.log")):
            lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            print(f"the end of {log.relative_to(log.parents[2])}:", *lines, sep="\n")

    def _prepare(self) -> None:
        self.wait_until("the daemons have started", (self.folder / "started").exists)
        self.work.mkdir()
        (self.work / "deploy").symlink_to(tools.ROOT / "deploy")
        ready = ["wait", f"node/{daemons.NODE}", "--for=condition=Ready", "--timeout=10s"]
        self.wait_until("the node is ready", lambda: self.attempt("kubectl", *ready).returncode == 0)
        self.load_image(images.write_pause)
        storage_class = {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {
                "name": "local",
                "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
            },
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
        }
        self.create(storage_class, *(self._new_volume(f"volume-{number}") for number in range(VOLUMES)))

    def _new_volume(self, name: str) -> dict[str, Any]:
        path = self.folder / "volumes" / name
        path.mkdir(parents=True)
        node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [daemons.NODE]}
        return {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": name},
            "spec": {
                "storageClassName": "local",
                "capacity": {"storage": "50Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": str(path)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
            },
        }
