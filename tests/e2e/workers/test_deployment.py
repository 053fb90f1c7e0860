"""A rolling deployment of changed Python code fails no call. Incompatible changes are found beforehand."""

import json
import shutil
import subprocess
from pathlib import Path

from streams.grid import SPARE_NODE
from support.grid import SECONDS_MAX
from workers.client import Client, Load
from workers.grid import NODES, WorkerGrid
from workers.project import PROGRAMS, Project

FILE, MEMBER = "club.py", "club.v1.Member"
LANES = 6
POINTS = 3


def check(afdg: Path, full: bool) -> str:
    with WorkerGrid(afdg, [FILE]) as grid:
        client = grid.client

        def visit(lane: int, number: int) -> None:
            """Has the first version's .proto, and no retries."""
            done = client.call(f"{MEMBER}/{lane}", "Visit", points=POINTS)
            assert (done.points, done.entries) == (POINTS * number, number), f"visit {number}: {done}"

        load = Load(LANES, visit, pause_seconds=0 if full else 0.1)
        with load.running():
            check_incompatible_field(grid)
            check_unreadable_data(grid)
            second = next_release(grid, "second")
            check_node_refuses_outdated_proto(grid, second)
            second.write_proto()
            assert find_errors(grid, second) == ""
            releases = [second, grid.project] * 3 + [second] if full else [second]
            for release in releases:
                roll(grid, release, load)
        check_second_version(grid, second, load.counts[0])
        grid.check_nothing_is_left()
    restarts = len(releases) * len(NODES)
    return f"{sum(load.counts):,} calls during {restarts} restarts, the slowest {max(load.longest):.1f} s"


def next_release(grid: WorkerGrid, name: str) -> Project:
    """Returns a project with the second version's code, and the first version's .proto."""
    project = Project(grid.afdg, grid.folder / name, FILE)
    shutil.copy(PROGRAMS / "club_2.py", project.folder / FILE)
    shutil.copytree(grid.project.proto, project.proto)
    return project


def find_errors(grid: WorkerGrid, project: Project) -> str:
    done = grid.execute("type", "check", MEMBER, *project.flags, "-ojson")
    assert done.stdout, done.stderr
    [report] = json.loads(done.stdout)
    assert done.returncode == (1 if report["errors"] else 0) and report["items_checked"] == LANES, done
    return "\n".join(report["errors"])


def check_incompatible_field(grid: WorkerGrid) -> None:
    project = next_release(grid, "incompatible")
    project.edit(FILE, {"    entries: int\n": "    entries: str\n"})
    refused = project.try_to_write_proto()
    assert refused.returncode != 0 and "entries" in refused.stderr, refused
    # Without the committed file, only the grid knows the earlier type.
    shutil.rmtree(project.proto)
    project.write_proto()
    assert "entries" in (errors := find_errors(grid, project)), errors


def check_unreadable_data(grid: WorkerGrid) -> None:
    project = next_release(grid, "unreadable")
    project.edit(FILE, {'    room: str = "hall"\n': "    room: str\n"})
    project.write_proto()
    errors = find_errors(grid, project)
    assert "'card'" in errors and "can't be read" in errors and "room" in errors, errors


def check_node_refuses_outdated_proto(grid: WorkerGrid, project: Project) -> None:
    def read_protos() -> list[str]:
        return [file.read_text() for file in sorted(project.proto.rglob("*.proto"))]

    before = read_protos()
    command = [word for word in grid.spare_command if word not in grid.project.flags] + project.flags
    done = subprocess.run(command, cwd=grid.folder, capture_output=True, text=True, timeout=SECONDS_MAX)
    assert done.returncode != 0 and all(text in done.stderr for text in ["GetCard", "afdg proto"]), done
    assert read_protos() == before, "a server has changed the .proto"
    assert SPARE_NODE not in grid.output("node", "list"), "the refused node has joined the grid"


def roll(grid: WorkerGrid, project: Project, load: Load) -> None:
    for node in NODES:
        processes = grid.descendants(node)
        grid.running[node].terminate()
        assert grid.running[node].wait(SECONDS_MAX) == 0, f"{node} has not drained"
        grid.use(node, project)
        grid.start(node)
        grid.wait_for_exits("the old workers", processes)
        grid.wait_until_ready(node)
        load.wait_for_progress()


def check_second_version(grid: WorkerGrid, project: Project, visits: int) -> None:
    client, member = Client(grid.listen["extension"], project), f"{MEMBER}/0"
    grid.answer("call", member, "GetCard", until=lambda card: card["room"] == "hall")
    visit = client.call(member, "Visit", room="pool", points=1)
    assert (visit.room, visit.points, visit.entries) == ("pool", POINTS * visits + 1, visits + 1), visit
    assert client.call(member, "GetCard").room == "pool"
