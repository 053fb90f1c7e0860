"""Broken code holds a rollout, the way back is open, and a worker answers for its children."""

import contextlib
import os
import shutil
from pathlib import Path

import psutil
import pytest

from support.grid import NODES, Grid
from support.health import is_ready
from support.waiting import SECONDS_MAX
from workers.client import CallError, Client
from workers.grid import create_grid, descendants, metric, wait_for_exits, wait_until_ready
from workers.project import Project

pytestmark = pytest.mark.release

FILE, TALLY = "tally.py", "tally.v1.Tally"
NEW_METHOD = "    @afdg.method\n    async def reset(self) -> None:\n        self.total.set(0)\n"
FIRST_LINE = "        total = await self.total.get() + 1\n"


def edited(first: Project, name: str, replacements: dict[str, str]) -> Project:
    project = Project(first.afdg, first.folder.with_name(name), FILE)
    shutil.copytree(first.proto, project.proto)
    project.edit(FILE, replacements)
    project.write_proto()
    return project


def replace(grid: Grid, node: str, project: Project) -> None:
    grid.running[node].terminate()
    assert grid.running[node].wait(SECONDS_MAX) == 0
    grid.commands[node][-1:] = project.flags
    grid.configure(node, revision=project.folder.name)
    grid.start(node)


def test_broken_handlers_hold_a_rollout_and_the_revert_is_accepted(afdg: Path, scratch: Path) -> None:
    first = Project(afdg, scratch / "first", FILE)
    grid = create_grid(first)
    grid.configure(*NODES, revision="first")
    broken = edited(
        first, "broken", {FIRST_LINE: f"        import absent\n{FIRST_LINE}", "    # The end.\n": NEW_METHOD}
    )
    with grid:
        client = Client(grid.listen["extension"], first)

        def add_to_many() -> None:
            for key in range(30):
                with contextlib.suppress(CallError):
                    client.call(f"{TALLY}/{key}", "Add")

        def has_failed_once() -> bool:
            try:
                for key in range(30):
                    client.call(f"{TALLY}/{key}", "Add")
            except CallError as error:
                return error.reason == "HANDLER_PANICKED"
            return False

        replace(grid, "node-3", broken)
        wait_until_ready(grid, "node-3")
        grid.wait("one call has failed", has_failed_once)
        grid.wait("the node with the broken code is not ready", lambda: not is_ready(grid, "node-3"))
        [problem] = grid.status()["troubles"]
        assert problem.startswith(f"the handler of {TALLY}/Add has failed once"), problem
        # A single failure is forgotten after a minute, which the checks below may take.
        add_to_many()
        add_to_many()
        assert "on node-3, which stops the rollout" in problem and "No module named 'absent'" in problem, (
            problem
        )
        doctor = grid.execute("doctor")
        assert doctor.returncode == 1 and "previous code" in " ".join(doctor.stdout.split()), doctor
        assert grid.run("status", "--ignore-handlers")
        assert is_ready(grid, "node-1") and is_ready(grid, "node-2")

        [report] = grid.json("type", "check", TALLY, "--with-examples", *first.flags)
        assert report["errors"] == [] and "method Reset is missing" in report["warnings"], report
        other = edited(first, "other", {"    # The end.\n": NEW_METHOD.replace("reset", "clear")})
        refused = grid.execute("type", "check", TALLY, "--with-examples", *other.flags)
        assert refused.returncode == 1 and "error: method Reset is missing" in refused.stdout, refused

        replace(grid, "node-3", first)
        wait_until_ready(grid, "node-3")

        # Once all nodes have the code, no rollout is left to hold.
        for node in NODES:
            replace(grid, node, broken)
            wait_until_ready(grid, node)
        grid.wait(
            "all nodes report the handler", lambda: add_to_many() or len(grid.status()["troubles"]) == 3
        )
        assert all(is_ready(grid, node) for node in NODES)
        servers = grid.json("cluster", "servers")
        assert [server["workers"] > 0 for server in servers] == [False, True, True, True, False], servers


def test_the_memory_of_children_counts_for_their_worker(afdg: Path, scratch: Path) -> None:
    project = Project(afdg, scratch / "project", FILE)
    with create_grid(project, ["--worker-memory-mib=200"]) as grid:
        client = Client(grid.listen["extension"], project)

        def start(mib: int, detached: bool) -> psutil.Process:
            return psutil.Process(client.call(f"{TALLY}/one", "Start", mib=mib, detached=detached).value)

        small = start(100, detached=True)
        grid.wait(
            "the child is measured",
            lambda: any(metric(grid, node, "afdg_worker_memory_bytes") > 100 << 20 for node in NODES),
        )
        assert small.is_running()
        wait_for_exits(
            grid, "the children of a worker that is too large", [small, start(150, detached=False)]
        )
        assert client.call(f"{TALLY}/one", "Add").value == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a node the first process")
def test_the_first_process_of_a_container_reaps_orphans(afdg: Path, scratch: Path) -> None:
    project = Project(afdg, scratch / "project", FILE)
    grid = create_grid(project)
    for node in NODES:
        grid.commands[node][:0] = ["unshare", "--pid", "--kill-child", "--mount-proc"]
    with grid:
        client = Client(grid.listen["extension"], project)
        before = {process.pid for node in NODES for process in descendants(grid, node)}
        for key in range(6):
            client.call(f"{TALLY}/{key}", "Abandon")
        grid.wait(
            "all orphans are gone",
            lambda: all(
                process.pid in before or process.name() not in {"sh", "sleep"}
                for node in NODES
                for process in descendants(grid, node)
            ),
        )
