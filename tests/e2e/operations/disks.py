"""Small disks for the nodes of a grid."""

from collections.abc import Mapping
from pathlib import Path

from support.grid import Grid


def mount_disks(grid: Grid, sizes_mib: Mapping[str, int]) -> Path:
    """Gives nodes that have not started a file system each. Returns the grid's folder as they see it.

    The file systems exist only in a mount namespace.
    """
    script = [f"mkdir {node} && mount -t tmpfs -o size={mib}m none {node}" for node, mib in sizes_mib.items()]
    script += ["echo mounted", "exec sleep infinity"]
    owner = grid.spawn("mounts", ["unshare", "--map-root-user", "--mount", "sh", "-c", " && ".join(script)])
    grid.wait("the disks are mounted", lambda: "mounted\n" in grid.log("mounts"))
    enter = ["nsenter", f"--target={owner.pid}", "--user", "--mount", "--preserve-credentials"]
    for node in sizes_mib:
        (grid.commands | grid.spare)[node][:0] = [*enter, "env", f"--chdir={grid.folder}"]
    return Path(f"/proc/{owner.pid}/root{grid.folder}")
