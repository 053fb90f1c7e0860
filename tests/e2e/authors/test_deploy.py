"""A project of `afdg new` is deployed as its README says, to nodes like those of the image for apps."""

import json
import re
import shutil
import sys
from pathlib import Path

import pytest
from connect_cases.commands import run

from authors.languages import Language, Shell, each_language
from support.grid import NODES, Grid, Word
from support.tools import ROOT

CART = "my_shop.v1.Cart/alice"


def build_image(afdg: Path, root: Path) -> list[Word]:
    """Runs the stages for the target `apps` of deploy/Dockerfile below `root`, without Docker.

    Returns the command that precedes the program's arguments.
    """
    shell, node = Shell(root), shutil.which("node") or "node"
    run(sys.executable, "-m", "venv", root / "usr/local")
    shell.env["PATH"] = f"{root}/usr/local/bin:{shell.env['PATH']}"
    of_images = {"/usr/local/bin/node": Path(node), "/source/target/release/afdg": afdg}
    ignored = shutil.ignore_patterns("node_modules", "dist", "__pycache__")
    dockerfile = (ROOT / "deploy/Dockerfile").read_text().replace("\\\n", "")
    stages, folder, variables = dockerfile.partition(" AS node-sdk\n")[2].rpartition("\nFROM ")[0], root, []
    for instruction, text in re.findall(
        r"^(WORKDIR|COPY|RUN|ENV) (?:--from=\S+ )?(.*)", stages, re.MULTILINE
    ):
        below_root = re.sub(r"(?<![^ =])/", f"{root}/", text)
        if instruction == "ENV":
            variables.append(below_root)
        elif instruction == "WORKDIR":
            (folder := Path(below_root)).mkdir(parents=True, exist_ok=True)
        elif instruction == "RUN":
            # Only root could give a folder away.
            shell(f"cd {folder} && {re.sub(r' --(owner|group)=[0-9]+', '', below_root)}")
        elif (image_file := of_images.get(text.split()[0])) is not None:
            Path(below_root.split()[1]).symlink_to(image_file)
        else:
            source, target = ROOT / below_root.split()[0], folder / below_root.split()[1]
            if source.is_dir():
                shutil.copytree(source, target, ignore=ignored, dirs_exist_ok=True)
            else:
                target.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, target)
    path = f"PATH={root}/usr/local/bin:/usr/bin:/bin"
    return ["env", "--ignore-environment", path, *variables, root / "usr/local/bin/afdg"]


@pytest.mark.release
@each_language
def test_a_new_project_is_deployed_and_rolled_back(language: Language, afdg: Path, scratch: Path) -> None:
    shell = Shell(scratch / "my-shop")
    shell.pack(afdg, language)
    run(afdg, "new", f"--{language.name}", shell.folder, "--packages", scratch / "my packages")
    shell(language.install_project)
    section = (shell.folder / "README.md").read_text().partition("## Deploy\n")[2]
    make_key, deploy, roll_back = section.split("```")[1].splitlines()[1:]

    grid = Grid(afdg, tls=False, is_ready=lambda grid: grid.run("status"))
    [line] = [line for line in shell(make_key).splitlines() if "ed25519:" in line]
    (grid.folder / "keys").write_text(line)
    grid.configure(*NODES, deploy_keys="keys")
    program = build_image(afdg, scratch / "image")
    for node in NODES:
        grid.commands[node][:1] = program
    shell.env["AFDG_ENDPOINT"] = f"http://{grid.listen['extension']}"

    def add(product: str) -> list[Word]:
        return ["call", CART, "Add", json.dumps({"product": product, "units": 1})]

    with grid:
        assert "release 1 of my-shop is current" in shell(deploy)
        grid.output(*add("pad"))
        file = shell.folder / f"cart.{language.suffix}"
        file.write_text(re.sub(r"ITEMS_MAX = \d+", "ITEMS_MAX = 1", file.read_text()))
        assert "release 2 of my-shop is current" in shell(deploy)
        grid.fails(*add("pen"), saying="CART_FULL")
        assert "release 1 of my-shop is current" in shell(roll_back)
        assert len(grid.json(*add("pen"))["items"]) == 2
        # The program and the SDK in `vendor` would add more than 10 MiB.
        assert max(one["bytes"] for one in grid.json("app", "releases", "my-shop")["releases"]) < 10 << 20
