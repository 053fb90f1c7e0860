"""A grid that runs deployed code, and the projects of its apps."""

import json
import os
import re
import subprocess
from pathlib import Path
from typing import Any

from connect_cases.commands import run

from support import sdks
from support.grid import NODES, SPARE_NODE, Grid, Word
from workers.client import Client
from workers.project import Project

CART = "shop.v1.Cart"
LOADING = {".py": "pass  # While it loads.", ".ts": "// While it loads."}


def create_grid(afdg: Path, *node_flags: str, **options: Any) -> Grid:
    """Returns a grid whose nodes have no agents of their own, and trust no key of an app yet."""
    grid = Grid(
        afdg,
        spare=[SPARE_NODE],
        node_flags=node_flags,
        is_ready=lambda grid: grid.run("status"),
        pause_seconds=0.1,
        **{"tls": False, "console": True} | options,
    )
    (grid.folder / "secrets").mkdir()
    (grid.folder / "deploy_keys").touch()
    grid.configure(*NODES, SPARE_NODE, deploy_keys="deploy_keys", app_secrets="secrets")
    for command in [*(grid.commands[node] for node in NODES), grid.spare[SPARE_NODE]]:
        command[:0] = ["env", f"NODE_PATH={sdks.node_sdk()}", "OF_THE_NODE=private"]
    return grid


class App(Project):
    """A project with `afdg.toml`, and with a key that the nodes of `grid` trust once they have read it."""

    def __init__(self, grid: Grid, folder: Path, file: str = "editions.py", name: str = "shop") -> None:
        super().__init__(grid.afdg, folder, file)
        self.grid, self.name, self.file = grid, name, file
        self.key = folder / f"{name}.key"
        self.settings: dict[str, object] = {"app": name, "files": [file], "secrets": ["ON_NODE"]}
        self.configure()
        self.trust(grid)
        self.write_proto()

    def trust(self, grid: Grid) -> None:
        line = subprocess.check_output([self.afdg, "app", "key", self.name, "--out", self.key], text=True)
        with (grid.folder / "deploy_keys").open("a") as keys:
            keys.write(line)
        (grid.folder / f"secrets/{self.name}.ON_NODE").write_text("yes\n")
        self.grid = grid

    def configure(self, **changes: object) -> None:
        self.settings |= changes
        lines = [f"{name} = {json.dumps(value)}\n" for name, value in self.settings.items() if name != "env"]
        lines += ["[env]\n", *(f"{name} = {json.dumps(value)}\n" for name, value in self.env.items())]
        (self.folder / "afdg.toml").write_text("".join(lines))

    @property
    def env(self) -> Any:
        return self.settings.get("env", {})

    def set_edition(self, number: int) -> None:
        file = self.folder / self.file
        file.write_text(re.sub(r"EDITION = \d+", f"EDITION = {number}", file.read_text()))

    def lock(self, *requirements: str) -> None:
        """Writes a lock file for Python, as the manual says."""
        (self.folder / "requirements.txt").write_text("".join(f"{one}\n" for one in requirements))
        command = "uv pip compile requirements.txt --quiet --universal --generate-hashes -o requirements.lock"
        run(*command.split(), cwd=self.folder)

    def lock_packages(self) -> None:
        """Writes the lock file of a project in TypeScript, with the SDK's own versions of zod and tsx."""
        versions = json.loads((sdks.TYPESCRIPT_SOURCE / "package.json").read_text())["devDependencies"]
        manifest = {"type": "module", "dependencies": {name: versions[name] for name in ["tsx", "zod"]}}
        (self.folder / "package.json").write_text(json.dumps(manifest))
        os.rename(self.folder / "node_modules", self.folder / "aside")
        run("npm", "install", "--package-lock-only", "--prefer-offline", "--no-audit", cwd=self.folder)
        os.rename(self.folder / "aside", self.folder / "node_modules")

    def deployment(self, *flags: Word) -> list[Word]:
        return ["deploy", self.folder, "--key", self.key, *flags]

    def deploy(self, *flags: Word, edition: int | None = None) -> Any:
        if edition:
            self.set_edition(edition)
        return self.grid.json(*self.deployment(*flags))

    def refused(self, *flags: Word, saying: str) -> str:
        """Returns all that a failed deployment has printed, which must contain a text."""
        done = self.grid.execute(*self.deployment(*flags))
        printed = " ".join((done.stdout + done.stderr).split())
        assert done.returncode != 0 and saying in printed, done
        return printed

    def releases(self) -> dict[int, Any]:
        return {one["release"]: one for one in self.grid.answer("app", "releases", self.name)["releases"]}

    def client(self) -> Client:
        return Client(self.grid.listen["extension"], self)

    def editions(self) -> set[int]:
        """Returns the editions that answer in all regions."""
        client = self.client()
        return {client.call(f"{CART}/probe-{key}", "Add").value for key in range(20)}

    def begin_checkout(self, key: str) -> str:
        """Returns the id of a workflow, once it waits."""
        message = self.grid.json("send", f"{CART}/{key}", "CheckOut")["message_id"]
        self.grid.lines("message", "list", f"--agent={CART}/{key}", "--state=waiting", until=bool)
        return str(message)

    def finish_checkout(self, key: str, message: str) -> int:
        """Returns the edition that has finished the workflow."""
        self.grid.output("call", f"{CART}/{key}", "Pay")
        return int(self.grid.json("attach", f"{CART}/{key}", "CheckOut", message)["value"])


def cached(grid: Grid, node: str) -> list[str]:
    """Returns the names of the releases and layers on a node's disk."""
    return sorted(entry.name for entry in (grid.folder / node / "apps").glob("*"))


def stored_bytes(grid: Grid) -> int:
    return sum(region["stored_bytes"] for region in grid.answer("region", "list"))
