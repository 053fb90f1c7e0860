"""Packages that `afdg deploy` installs from lock files."""

import shutil
import subprocess
from pathlib import Path

import pytest

from support.grid import NODES, Grid
from workers.apps import CART, App, cached, create_grid
from workers.grid import check_nothing_is_left

pytestmark = pytest.mark.release

# The nodes' own interpreter has a third one.
VERSIONS = {"left": "1.26.4", "right": "2.2.6"}


def library(grid: Grid, folder: Path, own: str, other: str) -> App:
    app = App(grid, folder / own, "versions.py", own)
    shutil.rmtree(app.proto)
    app.edit(app.file, {'"own.v1': f'"{own}.v1', '"other.v1': f'"{other}.v1'})
    app.write_proto()
    return app


def test_two_apps_with_different_versions_of_numpy_call_each_other(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    left, right = library(grid, scratch, "left", "right"), library(grid, scratch, "right", "left")
    for app, other in [(left, right), (right, left)]:
        shutil.copytree(other.proto / other.name, app.proto / other.name, dirs_exist_ok=True)
    with grid:
        (left.folder / "requirements.txt").write_text("numpy\n")
        left.refused(saying="requirements.txt has no hash for numpy")
        for app in [left, right]:
            app.lock(f"numpy=={VERSIONS[app.name]}")
            app.deploy()
        assert grid.json("call", "left.v1.Library/b", "Both")["value"] == "1.26.4 2.2.6"
        assert grid.json("call", "right.v1.Library/b", "Both")["value"] == "2.2.6 1.26.4"

        # As git on Windows would check it out.
        lock = left.folder / "requirements.lock"
        lock.write_bytes(lock.read_bytes().replace(b"\n", b"\r\n"))
        assert "dependencies: unchanged" in grid.execute(*left.deployment()).stderr
        assert {len(cached(grid, node)) for node in NODES} == {5}

        right.refused("--dependencies", scratch / "absent", saying="is no folder")
        built = scratch / "built"
        subprocess.run(["uv", "pip", "install", "--quiet", "--target", built, "numpy==2.0.2"], check=True)
        right.deploy("--dependencies", built)
        assert grid.json("call", "left.v1.Library/b", "Both")["value"] == "1.26.4 2.0.2"

        left.name = "third"
        left.configure(app="third", memory_mib=100)
        left.trust(grid)
        grid.wait(
            "the key is known", lambda: "belongs to the app left" in grid.execute(*left.deployment()).stderr
        )
        check_nothing_is_left(grid)


def test_a_project_of_uv_is_installed_without_its_development_packages(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    (app.folder / "pyproject.toml").write_text(
        '[project]\nname = "shop"\nversion = "1"\nrequires-python = ">=3.11"\n'
        'dependencies = ["six==1.16.0"]\n[dependency-groups]\ndev = ["iniconfig"]\n'
    )
    subprocess.run(["uv", "lock", "--quiet"], cwd=app.folder, check=True)
    app.edit(app.file, {"pass  # While it loads.": "import six; os.environ['SIX'] = six.__version__"})
    with grid:
        app.deploy()
        assert app.client().call(f"{CART}/a", "Variable", name="SIX").value == "1.16.0"
        [packages] = (grid.folder / "node-1/apps").glob("*/site-packages")
        assert [entry.name for entry in packages.glob("*.dist-info")] == ["six-1.16.0.dist-info"]
