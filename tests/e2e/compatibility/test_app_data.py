"""The app of a release runs from its data folders and from its backup, with all that `app_data.py` wrote."""

import shutil

import pytest

from compatibility.app_data import (
    BACKUPS,
    BOOK,
    BOOKS,
    DIARY,
    READER,
    VISIT,
    books_with,
    borrow,
    create_grid,
    diary,
)
from compatibility.grid import REASON, STORING, TIMEOUT, ask, tell, wait_for_floor
from compatibility.programs import Programs


@pytest.mark.parametrize("source", ["folders", "backup"])
def test_the_released_app_goes_on(afdg, release, source, tmp_path):
    programs = Programs(afdg, afdg, tmp_path)
    # No timer is due yet.
    programs.set_clock(minutes=20)
    grid = create_grid(programs, checked_by="second")
    release.app_data.unpack(grid.folder)
    if source == "backup":
        for server in STORING:
            shutil.rmtree(grid.folder / server)
    with grid:
        if source == "backup":
            grid.output("restore", grid.folder / BACKUPS, REASON)
        else:
            wait_for_floor(grid)
            assert len(grid.answer("region", "list")) == 3
            # Only the data folders keep the pause. A backup does not contain it.
            grid.fails("call", f"{DIARY}/paused", "Add", '{"text":"refused"}', saying="PAUSED")
            grid.output("agent", "resume", f"{DIARY}/paused", REASON)
        grid.wait("the paused agent gets its send", lambda: diary(grid, "paused") == "resumed")
        check_loans(grid)
        tell(grid, "call", f"{READER}/ann", "Approve", name="late")
        grid.wait("the workflow goes on", lambda: diary(grid, "ann") == "first early late")
        tell(grid, "send", f"{READER}/bob", "Apply")
        grid.wait("a new workflow takes the stored signal", lambda: diary(grid, "bob") == "second early")
        assert grid.lines("agent", "list", "--type", VISIT) == [f"{VISIT}/ann"]

        grid.kill(*grid.running)
        programs.set_clock(minutes=90)
        grid.start_and_wait(*grid.commands)
        applied = ask(grid, "attach", f"{READER}/ann", "Apply", "--idempotency-key=apply", TIMEOUT)
        assert (applied, diary(grid, "ann")) == ([{"value": "edition 1"}], "first early late slept")
        grid.lines("agent", "list", "--type", VISIT, until=lambda visits: not visits)
        grid.output("app", "rollback", "library", REASON)
        assert borrow(grid, "after the rollback") == 1
        assert not list(grid.folder.glob("*/*damaged*"))


def check_loans(grid):
    # The reply is recorded, so this lends nothing.
    assert borrow(grid, "waiting") == 2
    [index] = grid.lines("index", "list", until=lambda indexes: indexes[0]["state"] == "ready")
    assert (index["type"], index["path"]) == (BOOK, "loans")
    assert books_with(grid, loans=1) == BOOKS
    grid.output("subscription", "resume", BOOK, REASON)
    grid.wait("the waiting loans arrive", lambda: books_with(grid, loans=2) == BOOKS)
    assert borrow(grid, "new") == 2
    grid.wait("the new loans arrive", lambda: books_with(grid, loans=3) == BOOKS)
    assert len(grid.lines("topic", "read", "loans", "--from=beginning")) == 3 * len(BOOKS)
