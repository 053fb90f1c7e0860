"""Lists the JSON fields of the commands for apps, which need a grid that accepts deployments."""

import os
from pathlib import Path
from unittest import mock

from connect_cases.commands import run

from compatibility.grid import REASON, TIMEOUT
from compatibility.json_fields import Collector
from support import sdks
from support.grid import NODES, Grid

SOURCE = """
import logging

import afdg


@afdg.agent("shop.v1.Cart")
class Cart(afdg.Agent):
    @afdg.method
    async def add(self) -> None:
        logging.warning("added")
"""


def collect(afdg: Path, commands: set[str]) -> set[str]:
    with mock.patch.dict(os.environ, AFDG_PYTHON=str(sdks.python_sdk())):
        return run_commands(afdg, commands)


def run_commands(afdg: Path, commands: set[str]) -> set[str]:
    grid = Grid(afdg, tls=False, is_ready=lambda grid: grid.run("status"))
    folder, key = grid.folder / "shop", grid.folder / "shop.key"
    folder.mkdir()
    (folder / "afdg.toml").write_text('app = "shop"\nfiles = ["cart.py"]\n')
    (folder / "cart.py").write_text(SOURCE)
    run(afdg, "proto", "cart.py", cwd=folder)
    (grid.folder / "deploy_keys").write_text(run(afdg, "app", "key", "shop", "--out", key))
    grid.configure(*NODES, deploy_keys="deploy_keys")

    with grid:
        c = Collector(grid, commands)
        for edition in range(2):
            (folder / "cart.py").write_text(f"{SOURCE}# Edition {edition}.\n")
            c.run("deploy", str(folder), f"--key={key}", REASON)
        grid.output("call", "shop.v1.Cart/any", "Add", TIMEOUT)
        c.run("app", "list")
        for verb in ["releases", "logs"]:
            c.run("app", verb, "shop")
        for verb, *release in [["rollback"], ["retire", "2"], ["remove"]]:
            c.run("app", verb, "shop", *release, REASON)
        return c.lines
