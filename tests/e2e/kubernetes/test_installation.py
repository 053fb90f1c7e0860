"""The first installation, as the docs describe it."""

import re

import pytest

from . import documents, ports
from .grid import NAME, HelmRelease
from .network import IPV6

pytestmark = pytest.mark.kubernetes


@pytest.mark.parametrize("page", ["docs/operate/kubernetes.md", documents.CHART_README])
def test_the_commands_of_the_docs_install_a_working_grid(grid: HelmRelease, page: str) -> None:
    commands = documents.code(page, "helm test afdg")
    output = grid.cluster.shell(commands.replace("helm install", "helm install --values values.yaml"))
    assert re.findall(r"Phase: +(\w+)", output) == ["Succeeded", "Succeeded"]
    assert {restarts for _, restarts in grid.servers().values()} == {0}

    notes = grid.helm("get", "notes", NAME).partition("as the chart's administrator:")[2]
    forward, _, commands = notes.strip().partition("\n\n")[0].partition(" &\n")
    with grid.port_forward(forward):
        assert '"500"' in grid.cluster.shell(commands)
        anonymous = 'rm "$AFDG_TLS"/tls.*\nafdg audit list 2>&1 || true'
        assert "you are 'anonymous'" in grid.cluster.shell(f"{commands}\n{anonymous}")


@pytest.mark.parametrize("network", [IPV6], ids=["ipv6"])
def test_all_ports_work_in_a_cluster_with_only_ipv6(grid: HelmRelease) -> None:
    grid.set_values(ports.ENABLED | {"ipv6": True})
    grid.install()
    assert all(":" in pod["status"]["podIP"] for pod in grid.get("pods")["items"])
    grid.helm("test", NAME)
    ports.produce(grid, ["one", "two"])
    assert ports.consume(grid) == ["one", "two"]
    ports.check_console(grid)
