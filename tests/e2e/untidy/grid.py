"""A local grid whose nodes run programs/projections.py."""

import shutil
import subprocess
from pathlib import Path

from support.grid import Grid

PROGRAM = Path(__file__).with_name("programs") / "projections.py"


def create_grid(afdg: Path) -> Grid:
    """The servers need $AFDG_PYTHON."""
    grid = Grid(afdg, tls=False, kafka=True, node_flags=["--with-examples", "--workers=1"], pause_seconds=0.1)
    program = shutil.copy(PROGRAM, grid.folder)
    subprocess.run([afdg, "proto", program], check=True)
    for node in grid.nodes:
        grid.commands[node].append(f"--worker={program}")
    return grid
