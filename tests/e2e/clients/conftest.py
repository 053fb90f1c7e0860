"""A development grid for each module."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from support.grid import PEER_TOKEN
from support.processes import wait_for_exit
from support.waiting import wait_for_ready_file

STOP_SECONDS_MAX = 60


@pytest.fixture(scope="module")
def ready(afdg: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """The ready file's content of a new grid, which must exit cleanly after SIGTERM."""
    folder = tmp_path_factory.mktemp("dev")
    ready_file = folder / "ready.json"
    log = folder / "grid.log"
    command = [afdg, "dev", "--listen", "127.0.0.1:0", "--ready-file", ready_file]
    variables = os.environ | {"AFDG_PEER_TOKEN": PEER_TOKEN, "TMPDIR": str(folder)}
    with log.open("w") as output:
        grid = subprocess.Popen(command, cwd=folder, env=variables, stdout=output, stderr=output)
    try:
        yield wait_for_ready_file(grid, ready_file)
        assert grid.poll() is None, "the grid has exited"
        grid.terminate()
        assert wait_for_exit(grid, STOP_SECONDS_MAX) == 0
    finally:
        grid.kill()
        grid.wait()
        print("the end of the grid's log:", *log.read_text().splitlines()[-50:], sep="\n")
