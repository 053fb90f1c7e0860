"""A rolling deployment of changed Python code fails no call. Incompatible changes are found beforehand."""

import json
import shutil
import subprocess
from pathlib import Path

from support import forms
from support.grid import NODES, SPARE_NODE, Grid, Word
from support.waiting import SECONDS_MAX
from workers.client import Client, Load
from workers.grid import check_nothing_is_left, create_grid, descendants, wait_for_exits, wait_until_ready
from workers.project import PROGRAMS, Project

FILE, MEMBER = "club.py", "club.v1.Member"
LANES = 6
POINTS = 3


@forms.short_in_release
def test_changed_code_is_deployed_without_a_failed_call(afdg: Path, full: bool, scratch: Path) -> None:
    project = Project(afdg, scratch / "project", FILE)
    with create_grid(project) as grid:
        client = Client(grid.listen["extension"], project)

        def visit(lane: int, number: int) -> None:
            """Has the first version's .proto, and no retries."""
            done = client.call(f"{MEMBER}/{lane}", "Visit", points=POINTS)
            assert (done.points, done.entries) == (POINTS * number, number), f"visit {number}: {done}"

        load = Load(LANES, visit, pause_seconds=0 if full else 0.1)
        with load.running():
            check_incompatible_field(grid, project)
            check_unreadable_data(grid, project)
            second = next_release(project, "second")
            check_node_refuses_outdated_proto(grid, second)
            second.write_proto()
            assert find_errors(grid, second) == ""
            releases = [second, project] * 3 + [second] if full else [second]
            for release in releases:
                roll(grid, release, load)
        check_second_version(grid, second, load.counts[0])
        check_nothing_is_left(grid)
    restarts = len(releases) * len(NODES)
    print(f"{sum(load.counts):,} calls during {restarts} restarts, the slowest {max(load.longest):.1f} s")


def next_release(first: Project, name: str) -> Project:
    """Returns a project with the second version's code, and the first version's .proto."""
    project = Project(first.afdg, first.folder.with_name(name), FILE)
    shutil.copy(PROGRAMS / "club_2.py", project.folder / FILE)
    shutil.copytree(first.proto, project.proto)
    return project


def find_errors(grid: Grid, project: Project) -> str:
    done = grid.execute("type", "check", MEMBER, *project.flags, "-ojson")
    assert done.stdout, done.stderr
    [report] = json.loads(done.stdout)
    assert done.returncode == (1 if report["errors"] else 0) and report["items_checked"] == LANES, done
    return "\n".join(report["errors"])


def check_incompatible_field(grid: Grid, first: Project) -> None:
    project = next_release(first, "incompatible")
    project.edit(FILE, {"    entries: int\n": "    entries: str\n"})
    refused = project.try_to_write_proto()
    assert refused.returncode != 0 and "entries" in refused.stderr, refused
    # Without the committed file, only the grid knows the earlier type.
    shutil.rmtree(project.proto)
    project.write_proto()
    assert "entries" in (errors := find_errors(grid, project)), errors


def check_unreadable_data(grid: Grid, first: Project) -> None:
    project = next_release(first, "unreadable")
    project.edit(FILE, {'    room: str = "hall"\n': "    room: str\n"})
    project.write_proto()
    errors = find_errors(grid, project)
    assert "'card'" in errors and "can't be read" in errors and "room" in errors, errors


def check_node_refuses_outdated_proto(grid: Grid, project: Project) -> None:
    def read_protos() -> list[str]:
        return [file.read_text() for file in sorted(project.proto.rglob("*.proto"))]

    before = read_protos()
    command = with_project(grid.spare[SPARE_NODE], project)
    done = subprocess.run(command, cwd=grid.folder, capture_output=True, text=True, timeout=SECONDS_MAX)
    assert done.returncode != 0 and all(text in done.stderr for text in ["GetCard", "afdg proto"]), done
    assert read_protos() == before, "a server has changed the .proto"
    assert SPARE_NODE not in grid.output("node", "list"), "the refused node has joined the grid"


def roll(grid: Grid, project: Project, load: Load) -> None:
    for node in NODES:
        processes = descendants(grid, node)
        grid.running[node].terminate()
        assert grid.running[node].wait(SECONDS_MAX) == 0, f"{node} has not drained"
        grid.commands[node] = with_project(grid.commands[node], project)
        grid.start(node)
        wait_for_exits(grid, "the old workers", processes)
        wait_until_ready(grid, node)
        load.wait_for_progress()


def check_second_version(grid: Grid, project: Project, visits: int) -> None:
    client, member = Client(grid.listen["extension"], project), f"{MEMBER}/0"
    grid.answer("call", member, "GetCard", until=lambda card: card["room"] == "hall")
    visit = client.call(member, "Visit", room="pool", points=1)
    assert (visit.room, visit.points, visit.entries) == ("pool", POINTS * visits + 1, visits + 1), visit
    assert client.call(member, "GetCard").room == "pool"


def with_project(command: list[Word], project: Project) -> list[Word]:
    return [*(word for word in command if not str(word).startswith("--worker=")), *project.flags]
