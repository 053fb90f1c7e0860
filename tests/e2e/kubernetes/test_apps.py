"""The guide to deployments, with its commands as they are written."""

import functools
import json
import re
import subprocess
from pathlib import Path

import pytest

from support import manual, tools

from . import documents, images, load
from .grid import TAG, HelmRelease

pytestmark = pytest.mark.kubernetes

GUIDE = "docs/guides/deploy.md"
CART = "shop.v1.Cart"
VARIABLE_METHOD = """
    @afdg.method(read_only=True)
    async def variable(self, name: str) -> str:
        import os

        return os.environ[name]
"""


def test_the_guide_deploys_twice_and_rolls_back_without_a_restart(
    afdg: Path, grid: HelmRelease, python_sdk: Path, scratch: Path
) -> None:
    project, image = grid.cluster.work / "shop", f"{images.AFDG_REPOSITORY}-apps"
    # The project's interpreter and the image get the SDK from the checkout, so the wheel is empty.
    for processor in ["x86_64", "aarch64"]:
        (scratch / f"afdg-{TAG}-py3-none-manylinux_2_28_{processor}.whl").touch()
    subprocess.run([afdg, "new", "--python", project, "--packages", scratch], check=True)
    for tag in [TAG, "copy"]:
        grid.cluster.load_image(functools.partial(images.write_apps, program=afdg, name=f"{image}:{tag}"))
    start = f"cd shop; export AFDG={tools.ROOT} AFDG_PYTHON={python_sdk} TMPDIR={scratch}\n"
    grid.cluster.shell(start + documents.code(GUIDE, "cat > grid.yaml"))
    grid.cluster.shell(start + documents.code(GUIDE, "helm install") + " --values ../values.yaml")
    grid.wait_until_healthy()
    before = grid.servers()

    forward, _, connect = documents.code(GUIDE, "port-forward").partition(" &\n")
    with grid.port_forward(forward):
        start += grid.cluster.shell(f"{start}{{ {connect}\n}} >&2; declare -p AFDG_ENDPOINT AFDG_TLS")
        first, *others = manual.blocks(GUIDE, "console")
        _follow(grid, start, first)
        with load.calls(grid, CART, "Clear", "{}") as outcomes:
            for transcript in others:
                _follow(grid, start, transcript)
            _deploy_with_a_secret(grid, start, project)
    assert outcomes.errors == []
    assert grid.servers() == before

    values = "--values=shop/grid.yaml"
    without_python = f"--set=regionNode.image.repository={images.AFDG_REPOSITORY}"
    assert grid.attempt_upgrade(values, without_python).returncode != 0
    assert "the node has no Python" in grid.kubectl("logs", "job/afdg-app-check")
    assert grid.servers() == before
    with load.calls(grid, CART, "Clear", "{}") as outcomes:
        grid.upgrade(values, "--set=regionNode.image.tag=copy", "--wait")
        grid.wait_until_healthy()
    assert outcomes.errors == []
    secret = grid.afdg("call", f"{CART}/alice", "Variable", '{"name":"PAYMENT_KEY"}')
    assert json.loads(secret) == {"value": "a secret"}


def _deploy_with_a_secret(grid: HelmRelease, start: str, project: Path) -> None:
    (project / "payment.txt").write_text("a secret\n")
    grid.cluster.shell(start + documents.code("docs/operate/apps.md", "create secret"))
    settings = project / "afdg.toml"
    settings.write_text(settings.read_text().replace("secrets = []", 'secrets = ["PAYMENT_KEY"]'))
    with (project / "cart.py").open("a") as file:
        file.write(VARIABLE_METHOD)
    deploy = ["bash", "-ec", f"{start}afdg proto cart.py; afdg deploy --key shop.key"]
    grid.cluster.wait_until("the pods have the secret", lambda: grid.cluster.attempt(*deploy).returncode == 0)


def _follow(grid: HelmRelease, start: str, transcript: str) -> None:
    """Runs each command, whose output must end with the shown lines, or continue at `...`."""
    for command, shown in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", transcript, re.MULTILINE):
        printed = grid.cluster.attempt("bash", "-c", f"{start}{command} 2>&1").stdout
        assert shown.removesuffix("  ...\n") in printed if shown else not printed, f"{command}:\n{printed}"
