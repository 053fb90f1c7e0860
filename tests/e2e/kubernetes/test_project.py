"""A project of `afdg new --python` with access rules, through mistakes and disasters."""

import functools
import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from . import documents, images, load
from .grid import CHART, NAME, TAG, HelmRelease

pytestmark = pytest.mark.kubernetes

CART = "shop.v1.Cart"
ADD = '{"product":"pad","units":1}'
CHECK = "        if units < 1:\n"
NEW_METHOD = "\n    @afdg.method\n    async def share(self) -> None:\n        pass\n"
# Leaves an orphan, and a child that takes 200 MiB per second without end.
SPAWNING_METHOD = """
    @afdg.method
    async def spawn(self) -> None:
        import subprocess, sys

        subprocess.run(["sh", "-c", "true &"], check=True)
        name = "open('/proc/self/comm', 'w').write('greedy'); print(flush=True)"
        grow = "import time; held = []\\nwhile True: held.append(b'x' * (20 << 20)); time.sleep(0.1)"
        subprocess.Popen([sys.executable, "-c", f"{name}; {grow}"], stdout=subprocess.PIPE).stdout.readline()
"""


@pytest.fixture
def project(afdg: Path, python_sdk: Path, scratch: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The project's folder. Its images get the SDK from the checkout, so the wheel is empty."""
    monkeypatch.setenv("AFDG_PYTHON", str(python_sdk))
    for processor in ["x86_64", "aarch64"]:
        (scratch / f"afdg-{TAG}-py3-none-manylinux_2_28_{processor}.whl").touch()
    subprocess.run([afdg, "new", "--python", scratch / "shop", "--packages", scratch], check=True)
    _edit(scratch / "shop", "ITEMS_MAX = 100\n", "ITEMS_MAX = 100_000\n")
    return scratch / "shop"


def test_a_project_recovers_from_a_failed_installation_and_from_broken_code(
    afdg: Path, grid: HelmRelease, project: Path
) -> None:
    _configure(afdg, grid, project)
    install = ["helm", f"--namespace={grid.namespace}", "install", NAME, CHART, "--values=values.yaml"]
    assert grid.cluster.attempt(*install, "--set=image.tag=typo", "--wait", "--timeout=15s").returncode != 0
    grid.cluster.shell(documents.code(documents.CHART_README, "delete pods --selector"))
    grid.wait_until_healthy()
    for pod in grid.servers():
        assert "no problems" in grid.kubectl("exec", pod, "--", "afdg", "status")
    denied = grid.cluster.attempt(
        "kubectl",
        f"--namespace={grid.namespace}",
        "exec",
        "afdg-catalog-0",
        "--",
        "afdg",
        "call",
        f"{CART}/0",
        "Clear",
    )
    assert "ACCESS_DENIED" in denied.stderr, denied
    forward, _, commands = documents.code(documents.CHART_README, "afdg tls client").partition(" &\n")
    with grid.port_forward(forward):
        assert "You are 'cert:alice'" in grid.cluster.shell(commands)

    _edit(project, CHECK, f"        import absent\n\n{CHECK}")
    with (project / "cart.py").open("a") as file:
        file.write(NEW_METHOD)
    subprocess.run([afdg, "proto", project / "cart.py"], check=True)
    grid.cluster.load_image(
        functools.partial(images.write_project, program=afdg, project=project, name="shop:2")
    )
    before = grid.servers()
    with load.calls(grid, CART, "Add", ADD) as outcomes:
        assert grid.attempt_upgrade("--set=regionNode.image.tag=2", "--wait", "--timeout=75s").returncode != 0
        assert [name for name, pod in grid.servers().items() if pod != before[name]] == ["afdg-region-node-2"]
        test = grid.cluster.attempt("helm", f"--namespace={grid.namespace}", "test", NAME)
        assert test.returncode != 0
        assert "No module named 'absent'" in grid.kubectl("logs", "afdg-test-status")
        grid.upgrade("--wait")
        grid.wait_until_healthy()
    assert outcomes.errors and all("HANDLER_PANICKED" in error for error in outcomes.errors), outcomes.errors
    assert _units(grid) == outcomes.successes


def test_a_project_keeps_its_data_through_a_reinstallation_and_a_restore(
    afdg: Path, grid: HelmRelease, project: Path
) -> None:
    _configure(afdg, grid, project)
    _claim(grid, "backups")
    grid.set_values({"backup": {"enabled": True, "existingClaim": "backups", "schedule": "0 0 29 2 *"}})
    grid.install()
    with load.calls(grid, CART, "Add", ADD) as outcomes:
        # The old rule has to go, and the servers have to stay.
        grid.set_values({"accessRules": [{"who": "cert:bob", "may": "observe"}]})
        grid.upgrade()
        grid.helm("test", NAME)
    rules = grid.afdg("rule", "list")
    assert outcomes.errors == [] and "cert:bob" in rules and "cert:alice" not in rules
    grid.cluster.shell(documents.code(documents.CHART_README, "create job now"))
    assert grid.job_succeeds("now")

    for is_last in [False, True]:
        grid.kubectl("delete", "pod", "operator")
        grid.helm("uninstall", NAME, "--wait")
        grid.cluster.wait_until("all servers have stopped", lambda: not grid.servers())
        if not is_last:
            grid.install()
            assert _units(grid) == outcomes.successes

    backups = grid.cluster.folder / "volumes" / grid.get("pvc", "backups")["spec"]["volumeName"]
    grid.move_to("copy")
    shutil.copytree(backups, _claim(grid, "old"), dirs_exist_ok=True)
    grid.set_values({"backup": {"enabled": False}, "restore": {"existingClaim": "old"}})
    grid.install()
    assert _units(grid) == outcomes.successes
    assert "afdg-copy" in (rules := grid.afdg("rule", "list")) and "afdg-afdg" not in rules
    grid.afdg("call", f"{CART}/0", "Add", ADD)
    grid.upgrade()
    assert _units(grid) == outcomes.successes + 1


def test_the_children_of_a_handler_dont_harm_its_pod(afdg: Path, grid: HelmRelease, project: Path) -> None:
    with (project / "cart.py").open("a") as file:
        file.write(SPAWNING_METHOD)
    subprocess.run([afdg, "proto", project / "cart.py"], check=True)
    _configure(afdg, grid, project)
    grid.install()
    before = grid.servers()
    with load.calls(grid, CART, "Add", ADD) as outcomes:
        for key in range(6):
            grid.afdg("call", f"{CART}/parent-{key}", "Spawn")
            grid.cluster.wait_until(
                "no child and no zombie is left", lambda: not any(_children(grid, node) for node in range(3))
            )
    assert outcomes.errors == [] and grid.servers() == before
    assert _units(grid) == outcomes.successes


def _children(grid: HelmRelease, node: int) -> list[str]:
    """Returns the processes of a node's pod that are zombies, or that `Spawn` has started."""
    script = 'for file in /proc/[0-9]*/stat; do read -r line < "$file" && echo "$line"; done; true'
    lines = grid.kubectl("exec", f"afdg-region-node-{node}", "--", "sh", "-c", script).splitlines()
    return [line for line in lines if "(greedy)" in line or ") Z " in line]


def _configure(afdg: Path, grid: HelmRelease, project: Path) -> None:
    grid.cluster.load_image(
        functools.partial(images.write_project, program=afdg, project=project, name="shop:0.1.0")
    )
    grid.set_values(yaml.safe_load((project / "values.yaml").read_text()) | {"image": {}})
    grid.set_values(yaml.safe_load(documents.code(documents.CHART_README, "accessRules:")))
    grid.set_values({"regionNode": {"workers": {"memoryMib": 256}}})


def _edit(project: Path, old: str, new: str) -> None:
    text = (project / "cart.py").read_text()
    assert text.count(old) == 1, old
    (project / "cart.py").write_text(text.replace(old, new))


def _claim(grid: HelmRelease, name: str) -> Path:
    """Creates a claim for a free volume, and returns the volume's folder."""
    free = [volume for volume in grid.get("pv")["items"] if volume["status"]["phase"] == "Available"][-1]
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "volumeName": free["metadata"]["name"],
    }
    metadata = {"name": name, "namespace": grid.namespace}
    grid.cluster.create(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}
    )
    return Path(free["spec"]["local"]["path"])


def _units(grid: HelmRelease) -> int:
    carts = [json.loads(grid.afdg("call", f"{CART}/{key}", "Get")) for key in range(load.KEYS)]
    return sum(len(cart.get("items", [])) for cart in carts)
