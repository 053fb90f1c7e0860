"""Other users of a machine can't read a grid's data."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.grid import REASON, Grid


@pytest.fixture(autouse=True)
def usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


def everything_in(*folders: Path) -> list[Path]:
    return [path for folder in folders for path in [folder, *folder.rglob("*")]]


def open_to_others(*folders: Path) -> list[str]:
    """Lets `find` list them, because servers delete files meanwhile."""
    command = ["find", *map(str, folders), "-ignore_readdir_race", "-perm", "/077"]
    return subprocess.check_output(command, text=True).splitlines()


def test_only_the_owner_can_read_data_folders_and_backups(afdg: Path, scratch: Path) -> None:
    grid = Grid(afdg, tls=False, regions=1, pause_seconds=0.05)
    servers = ["catalog", *grid.nodes]
    data, backups = [grid.folder / server for server in servers], scratch / "backups"
    # Administrators often provide the folders.
    for folder in [data[0], backups]:
        folder.mkdir()
    with grid:
        grid.wait_for_newest_format()
        grid.output("topic", "create", "events", "--partitions=1", REASON)
        grid.output("topic", "publish", "events", "secret")
        grid.output("backup", "create", backups)
        assert open_to_others(*data, *backups.iterdir()) == []

        # As earlier releases have left them.
        grid.kill(*servers)
        for path in everything_in(*data, backups):
            path.chmod(0o755 if path.is_dir() else 0o644)
        grid.start_and_wait(*servers)
        grid.repeat("backup", "create", backups)
        grid.wait("all servers have started", lambda: not open_to_others(*data), seconds=20)
        assert open_to_others(*backups.iterdir()) == []
