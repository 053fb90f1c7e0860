"""Stock gRPC stubs and hostile requests against `afdg dev`."""

import os
import subprocess
import sys

import pytest

from support.grid import wait_until
from support.processes import wait_for_exit
from support.tools import ROOT

PEER_TOKEN = "a-token-for-tests"
EXAMPLES = ["counter", "bank", "shop"]
START_SECONDS_MAX = STOP_SECONDS_MAX = 60


@pytest.fixture
def stubs(scratch, monkeypatch):
    """Generates the stubs with gRPC's own tools, and puts them on PYTHONPATH."""
    folders = [ROOT / "proto", *(ROOT / f"examples/{name}/proto" for name in EXAMPLES)]
    files = [*(ROOT / "proto/afdg").rglob("*.proto"), *(f"{name}/v1/{name}.proto" for name in EXAMPLES)]
    options = [f"--proto_path={folder}" for folder in folders]
    options += [f"--python_out={scratch}", f"--grpc_python_out={scratch}"]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *files], check=True)
    monkeypatch.setenv("PYTHONPATH", str(scratch))


@pytest.fixture
def check_grid(afdg, check, stubs, scratch):
    """A function that runs a program against a new grid, which must then exit cleanly after SIGTERM."""
    ready, log = scratch / "ready.json", scratch / "grid.log"

    def run(program, *arguments):
        with log.open("w") as output:
            grid = subprocess.Popen(
                [afdg, "dev", "--listen", "127.0.0.1:0", "--ready-file", ready],
                cwd=scratch,
                env=os.environ | {"AFDG_PEER_TOKEN": PEER_TOKEN},
                stdout=output,
                stderr=output,
            )

        def is_ready():
            assert grid.poll() is None, "the grid has exited"
            return ready.exists() and ready.read_text()

        try:
            wait_until("the grid is ready", is_ready, START_SECONDS_MAX)
            check(program, "--ready-file", ready, *arguments)
            assert grid.poll() is None, "the grid has exited"
            grid.terminate()
            assert wait_for_exit(grid, STOP_SECONDS_MAX) == 0
        finally:
            print("the end of the grid's log:", *log.read_text().splitlines()[-50:], sep="\n")

    return run


def test_the_grid_survives_hostile_requests(check_grid):
    check_grid("hostile.py", "--peer-token", PEER_TOKEN)


def test_stock_stubs_call_the_examples(check_grid):
    check_grid("test_clients.py")
