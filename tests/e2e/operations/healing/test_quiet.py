"""A healthy cluster logs no error, whatever its operator does."""

from pathlib import Path

from operations.healing.grid import region
from support.grid import NODES, REASON, Grid

CATALOGS = ["catalog-1", "catalog-2", "catalog-3"]


def test_planned_changes_log_no_error(afdg: Path) -> None:
    with Grid(afdg, [*CATALOGS, *NODES, "extension"], spare=["node-4"], tls=False, regions=1) as grid:
        grid.wait_for_newest_format()
        grid.spawn(
            "load",
            [
                "sh",
                "-c",
                'while :; do "$@"; done',
                "-",
                *grid.command("call", "counter.v1.Counter/one", "Add", '{"delta":1}'),
            ],
        )
        for node in 2 * NODES:
            grid.repeat("region", "transfer-leader", "1", node, REASON)
            grid.wait(
                "the lead has moved", lambda node=node: region(grid, 1)["leader_name"] == node and grid.call()
            )
        grid.start("node-4")
        grid.repeat("region", "move", "1", "--from=node-1", "--to=node-4", "--wait", REASON)
        new = grid.json("region", "split", "1", "--wait", REASON)["new_region"]
        grid.output("region", "merge", str(new), "--wait", REASON)
        for server in list(grid.commands):
            grid.running[server].terminate()
            grid.finish(server)
            grid.start_and_wait(server)
        errors = [
            f"{server}: {line}"
            for server in grid.commands
            for line in grid.log(server).splitlines()
            if "ERROR" in line
        ]
        assert not errors, "\n".join(errors)
