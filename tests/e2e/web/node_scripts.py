"""Runs the scripts in the folder `node`."""

import shutil
import sys
from pathlib import Path

from connect_cases.commands import Command, run
from google.rpc import error_details_pb2

from support import stubs, tools
from support.grid import Grid

PROTOS = [
    "afdg/options.proto",
    "tickets/v1/tickets.proto",
    "bank/v1/bank.proto",
    "google/rpc/error_details.proto",
]


def node_command(grid: Grid, script: str, *arguments: str) -> Command:
    folder = grid.folder / "clients"
    if not folder.exists():
        _prepare(folder)
    trust = [f"NODE_EXTRA_CA_CERTS={grid.admin / 'ca.crt'}"] if grid.tls else []
    options = ["--experimental-eventsource", "--no-warnings"]
    return ["env", *trust, "node", *options, folder / script, *arguments]


def _prepare(folder: Path) -> None:
    """Creates a folder with the scripts, their packages and the descriptors."""
    shutil.copytree(Path(__file__).with_name("node"), folder)
    (folder / "node_modules").symlink_to(tools.node_connect())
    google = Path(error_details_pb2.__file__).parents[2]
    options = [f"--proto_path={path}" for path in [*stubs.FOLDERS, google]]
    options += ["--include_imports", f"--descriptor_set_out={folder / 'descriptors.binpb'}"]
    run(sys.executable, "-m", "grpc_tools.protoc", *options, *PROTOS)
