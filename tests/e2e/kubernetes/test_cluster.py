"""The cluster leaves the machine as it was."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from support.waiting import wait_until

from . import cgroups, mounts

pytestmark = pytest.mark.kubernetes

OWNER = """
import pathlib, sys
from kubernetes import cluster, images, network
with cluster.Cluster.start(pathlib.Path(sys.argv[1]), network.IPV4) as started:
    started.run("kubectl", "wait", "--for=create", "serviceaccount/default", "--timeout=5m")
    started.run("kubectl", "run", "idle", f"--image={images.PAUSE}")
    started.run("kubectl", "wait", "--for=condition=Ready", "pod/idle", "--timeout=5m")
    print("running", flush=True)
    input()
"""


@pytest.mark.parametrize(("target", "number"), [("owner", signal.SIGKILL), ("keeper", signal.SIGTERM)])
def test_nothing_is_left_after_a_signal(scratch: Path, target: str, number: signal.Signals) -> None:
    settings, own_cgroups = _settings(), _cgroups()
    command = [sys.executable, "-c", OWNER, str(scratch / "cluster")]
    owner = subprocess.Popen(
        command, cwd=Path(__file__).parents[1], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert owner.stdout and owner.stdout.readline() == b"running\n"
    assert _settings() == settings
    assert _cgroups() > own_cgroups
    [keeper] = psutil.Process(owner.pid).children()
    processes = keeper.children(recursive=True)
    assert "sleep" in {process.name() for process in processes}

    os.kill({"owner": owner.pid, "keeper": keeper.pid}[target], number)
    wait_until("the folder is deleted", lambda: not (scratch / "cluster").exists())
    assert not any(process.is_running() for process in processes)
    assert (_settings(), _cgroups()) == (settings, own_cgroups)


def _settings() -> dict[str, object]:
    sysctls = [*mounts.SYSCTLS, "net/ipv4/ip_forward", "net/ipv4/conf/all/route_localnet"]
    written = ["/etc/kubernetes", "/opt/containerd", "/run/containerd", "/var/lib/kubelet", "/var/log/pods"]
    return {
        "sysctls": [Path("/proc/sys", name).read_text() for name in sysctls],
        "folders": [folder for folder in written if Path(folder).exists()],
        "links": sorted(os.listdir("/sys/class/net")),
        "mounts": [line for line in Path("/proc/self/mounts").read_text().splitlines() if "kubelet" in line],
    }


def _cgroups() -> set[Path]:
    hierarchies = cgroups.hierarchies()
    return {folder for one in hierarchies for name in ["afdg-*", "kubepods"] for folder in one.own.glob(name)}
