"""Writes the data folders and a backup of a grid with an app. `test_app_data.py` expects exactly this.

They have what `contents.py` lacks: an app's releases, a subscription, an index, an expiry, overlapping waits,
a paused agent and a split region.
"""

import os
from pathlib import Path

from connect_cases.commands import run

from compatibility.data_folders import HOST, read_data_folders
from compatibility.grid import REASON, tell
from compatibility.programs import Programs
from support import sdks
from support.grid import NODES, Grid
from support.ports import LOOPBACK
from support.release import read_files

BOOK, DIARY, READER, VISIT = (f"library.v1.{name}" for name in ["Book", "Diary", "Reader", "Visit"])
BOOKS = [f"book-{number}" for number in range(10)]
BACKUPS = "backups"
MANIFEST = 'app = "library"\nfiles = ["library.py"]\nsecrets = ["CHECKED_BY"]\n'


def create_grid(programs: Programs, checked_by: str, host: str = LOOPBACK) -> Grid:
    """`checked_by` is the result of the app's action, so it shows in which grid the action has run."""
    grid = Grid(programs.afdg, tls=False, regions=2, host=host, is_ready=has_leaders)
    (grid.folder / "secrets").mkdir()
    (grid.folder / "secrets/library.CHECKED_BY").write_text(checked_by)
    grid.configure(*NODES, deploy_keys="deploy_keys", app_secrets="secrets")
    for node in NODES:
        grid.commands[node][:0] = ["env", f"PATH={path_with_sdk()}"]
    return grid


def has_leaders(grid: Grid) -> bool:
    """Unlike `all_regions_answer`, accepts any number of regions, because one has been split."""
    return grid.status().get("nodes_live") == len(NODES) and grid.run("agent", "list")


def path_with_sdk() -> str:
    return f"{sdks.python_sdk().parent}:{os.environ['PATH']}"


def record(programs: Programs) -> dict[str, bytes]:
    """Returns the files of a grid that was killed: its data folders, its `deploy_keys` and a backup."""
    grid = create_grid(programs, "first", HOST)
    key = grid.folder / "library.key"
    (grid.folder / "deploy_keys").write_text(run(grid.afdg, "app", "key", "library", "--out", key))
    with grid:
        deploy(grid, key, edition=1)
        write_workflow(grid)
        deploy(grid, key, edition=2)
        write_loans(grid)
        tell(grid, "call", f"{VISIT}/ann", "Open")
        grid.output("agent", "pause", f"{DIARY}/paused", REASON)
        tell(grid, "send", f"{DIARY}/paused", "Add", text="resumed")
        grid.output("region", "split", "1", "--wait", REASON)
        grid.repeat("backup", "create", grid.folder / BACKUPS)
        grid.kill(*grid.running)
        return read_data_folders(grid) | read_files(grid.folder, ["deploy_keys", f"{BACKUPS}/**/*"])


def deploy(grid: Grid, key: Path, edition: int) -> None:
    folder, variables = grid.folder / "library", os.environ | {"PATH": path_with_sdk()}
    folder.mkdir(exist_ok=True)
    source = Path(__file__).with_name("library.py").read_text()
    (folder / "library.py").write_text(source.replace("EDITION = 1", f"EDITION = {edition}"))
    (folder / "afdg.toml").write_text(MANIFEST)
    run(grid.afdg, "proto", "library.py", cwd=folder, env=variables)
    run(*grid.command("deploy", folder, "--key", key), env=variables)


def write_workflow(grid: Grid) -> None:
    """Leaves a workflow that waits for a timer and its second signal, and a signal that nobody has taken."""
    grid.output("limit", "set", "checks", "--at-once=1", REASON)
    tell(grid, "send", f"{READER}/ann", "Apply", "--idempotency-key=apply")
    for reader in ["ann", "bob"]:
        tell(grid, "call", f"{READER}/{reader}", "Approve", name="early")
    grid.wait("the workflow has taken the signal", lambda: diary(grid, "ann") == "first early")


def write_loans(grid: Grid) -> None:
    """Leaves a paused subscription that has delivered one loan of each book, and not yet a second one."""
    borrow(grid, "delivered")
    grid.wait("the index has all loans", lambda: books_with(grid, loans=1) == BOOKS)
    grid.output("subscription", "pause", BOOK, REASON)
    borrow(grid, "waiting")


def borrow(grid: Grid, key: str) -> int:
    """Returns the edition that has run the transaction."""
    return int(tell(grid, "call", f"{READER}/cy", "Borrow", f"--idempotency-key={key}", books=BOOKS)["value"])


def diary(grid: Grid, key: str) -> str:
    return str(tell(grid, "call", f"{DIARY}/{key}", "Read")["value"])


def books_with(grid: Grid, loans: int) -> list[str]:
    found = grid.lines("agent", "list", "--type", BOOK, "--where", f"loans = {loans}")
    return sorted(book["agent"].removeprefix(f"{BOOK}/") for book in found)
