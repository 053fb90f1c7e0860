"""A local grid whose nodes run the programs of a project."""

import contextlib
from collections.abc import Callable
import http.client
import json
import random
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any

import psutil

from support.grid import NODES, PEER_TOKEN, SPARE_NODE, Grid
from support.processes import is_alive
from support.health import is_ready
from support.waiting import SECONDS_MAX
from workers.project import Project


def create_grid(project: Project, flags: Sequence[str] = (), regions: int | None = None) -> Grid:
    project.write_proto()
    grid = Grid(
        project.afdg,
        spare=[SPARE_NODE],
        tls=False,
        regions=regions,
        kafka=True,
        console=True,
        node_flags=["--with-examples", *flags, *project.flags],
        pause_seconds=0.1,
    )
    for command in [*(grid.commands[node] for node in NODES), grid.spare[SPARE_NODE]]:
        command[:0] = ["env", f"AFDG_PEER_TOKEN={PEER_TOKEN}"]
    return grid


def programs_of(grid: Grid, node: str) -> set[str]:
    words = map(str, grid.commands[node])
    return {word.removeprefix("--worker=") for word in words if word.startswith("--worker=")}


def some_leader(grid: Grid) -> str:
    """Returns the leader of a random region."""
    regions = grid.answer("region", "list", until=lambda all_: all(it["leader_name"] for it in all_))
    return str(random.choice(regions)["leader_name"])


def wait_until_ready(grid: Grid, node: str) -> None:
    """Waits for the node's readiness probe, and then for the whole grid."""
    grid.wait(f"{node} is ready", lambda: is_ready(grid, node))
    grid.answer("status", until=lambda status: status["healthy"])


def descendants(grid: Grid, node: str) -> list[psutil.Process]:
    return list(psutil.Process(grid.running[node].pid).children(recursive=True))


def workers_of(grid: Grid, node: str) -> list[psutil.Process]:
    """Returns the node's children that run a program. Its other children are watchdogs."""
    files = programs_of(grid, node)
    found = []
    for child in psutil.Process(grid.running[node].pid).children():
        with contextlib.suppress(psutil.NoSuchProcess):
            if files.intersection(child.cmdline()):
                found.append(child)
    return found


def send_to_all(processes: list[psutil.Process], signal: Callable[[psutil.Process], None]) -> None:
    assert processes, "the fault has no victim"
    for process in processes:
        # The node ends spare and hung workers by itself.
        with contextlib.suppress(psutil.NoSuchProcess):
            signal(process)


def kill_workers(grid: Grid, node: str, _: float) -> None:
    send_to_all(workers_of(grid, node), psutil.Process.kill)


def kill_node(grid: Grid, node: str, _: float) -> None:
    grid.kill(node)
    grid.start(node)


def wait_for_exits(grid: Grid, what: str, processes: list[psutil.Process]) -> None:
    grid.wait(f"the end of {what}: {processes}", lambda: not any(map(is_alive, processes)))


def metric(grid: Grid, node: str, name: str) -> float:
    """Returns the sum of the series that begin with `name`."""
    values = [value for series, value in grid.metrics(node).items() if series.startswith(name)]
    assert values, f"{node} has no metric {name}"
    return sum(values)


def count_held_agents(grid: Grid) -> float:
    pages = [grid.metrics(node).items() for node in grid.nodes]
    return sum(value for page in pages for series, value in page if "held_agents" in series)


def ask_console(grid: Grid, method: str, **fields: Any) -> Any:
    """Calls a method of the administration API as the console's page does."""
    connection = http.client.HTTPConnection(grid.console["extension"], timeout=SECONDS_MAX)
    with contextlib.closing(connection):
        path = f"/api/afdg.admin.v1.{method}"
        connection.request("POST", path, json.dumps(fields), {"content-type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode()
    assert response.status == HTTPStatus.OK, f"{path}: {response.status} {text}"
    return json.loads(text)


def check_nothing_is_left(grid: Grid) -> None:
    grid.lines("message", "list", until=lambda messages: not messages)
    for kind in ["dead-letter", "stuck-turn"]:
        assert not (left := grid.lines(kind, "list")), left
    # Only Rust's own panics count. The log calls a handler's exception a panic too.
    grid.check_logs(panic="panicked at")
