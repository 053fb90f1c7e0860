"""All catalog servers lose their disks, and the catalog is rebuilt from the region nodes."""

import shutil
import subprocess
from pathlib import Path

import pytest

from operations.repairs.grid import COUNTERS, add_to_counters, counts, create_grid, lose, publish, read
from support.grid import REASON, SERVERS, Grid
from support.waiting import wait_until

CATALOGS = ["catalog", "catalog-2", "catalog-3"]
TOPIC = "orders"
# An extension that starts while the catalog servers form another cluster.
LATE = "extension-2"


def as_anyone(grid: Grid, extension: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a command without a certificate."""
    connection = ["--endpoint", grid.listen[extension], "--tls", grid.folder / "anonymous"]
    return subprocess.run([grid.afdg, *arguments, *connection], capture_output=True, text=True)


def late_extension_shows(grid: Grid, *arguments: str) -> bool:
    connection = ["--endpoint", grid.listen[LATE], "--tls", grid.admin]
    return subprocess.run([grid.afdg, *arguments, *connection], capture_output=True).returncode == 0


def anyone_has_access(grid: Grid) -> bool:
    done = as_anyone(grid, "extension", "agent", "inspect", COUNTERS[0])
    assert done.returncode == 0 or "NOT_AUTHENTICATED" in done.stderr, done.stderr
    return done.returncode == 0


def rebuild(grid: Grid, **settings: object) -> None:
    """Starts empty catalog servers with the setting."""
    lose(grid, *CATALOGS)
    grid.configure(*CATALOGS, rebuild={"admin": "cert:admin"} | settings)
    grid.start(*CATALOGS)


def until_logged(grid: Grid, text: str, *names: str) -> None:
    wait_until(f"a log says: {text}", lambda: any(text in grid.log(name) for name in names))


@pytest.mark.release
def test_a_lost_catalog_is_rebuilt_and_admits_only_its_administrator(afdg: Path) -> None:
    with create_grid(afdg, tls=True, servers=[*SERVERS, *CATALOGS[1:], LATE]) as grid:
        (grid.folder / "anonymous").mkdir()
        shutil.copy(grid.admin / "ca.crt", grid.folder / "anonymous")
        grid.repeat("rule", "add", "cert:admin", "admin", REASON)
        grid.output("rule", "add", "anonymous", "call", "*", REASON)
        add_to_counters(grid)
        # The copy of this node lacks the topic.
        grid.kill("node-1")
        grid.repeat("topic", "create", TOPIC, "--partitions=1", REASON)
        publish(grid, TOPIC, 0, "before")
        copy = grid.folder / "node-2/CATALOG"
        wait_until("a copy has the topic", lambda: TOPIC.encode() in copy.read_bytes())
        assert anyone_has_access(grid)

        # Servers that were started without the setting form another cluster, which changes no node.
        lose(grid, *CATALOGS)
        grid.start(*CATALOGS)
        until_logged(grid, "the catalog refuses this node", "node-2")
        grid.kill(LATE)
        grid.start(LATE)
        wait_until("it follows that cluster", lambda: late_extension_shows(grid, "node", "list"))
        assert "NOT_AUTHENTICATED" in as_anyone(grid, LATE, "node", "list").stderr

        grid.kill("node-2", "node-3")
        rebuild(grid, nodes=[grid.listen["node-1"]], lost_nodes=["node-3"])
        grid.start("node-1")
        until_logged(grid, "waiting for the copies of node-2.", *CATALOGS)
        grid.start("node-2")
        # The extension has kept running.
        grid.repeat("topic", "describe", TOPIC)
        wait_until("callers are refused", lambda: not anyone_has_access(grid))
        wait_until("the other one returns", lambda: late_extension_shows(grid, "topic", "describe", TOPIC))
        assert "NOT_AUTHENTICATED" in as_anyone(grid, LATE, "agent", "inspect", COUNTERS[0]).stderr
        assert "anonymous may call *" in grid.output("audit", "list", "-ojson")

        grid.start("node-3")
        grid.repeat("status")
        add_to_counters(grid)
        assert set(counts(grid).values()) == {2}
        publish(grid, TOPIC, 0, "after")
        assert read(grid, TOPIC) == ["before", "after"]
        grid.output("backup", "create", str(grid.folder / "backups"))
        grid.output("rule", "add", "anonymous", "call", "*", REASON)
        wait_until("callers are admitted", lambda: anyone_has_access(grid))
