"""The stubs that gRPC's own tools generate for the .proto files of the grid and of the examples."""

import sys
from typing import Any

import grpc

from support.tools import ROOT

EXAMPLES = ["bank", "counter", "shop", "tickets"]
FOLDERS = [ROOT / "proto", *(ROOT / f"examples/{name}/proto" for name in EXAMPLES)]


def load(file: str) -> tuple[Any, Any]:
    """Returns the module with a file's messages, and the one with its services. Writes no files."""
    sys.path += [str(folder) for folder in FOLDERS if str(folder) not in sys.path]
    messages, services = grpc.protos_and_services(file)
    return messages, services
