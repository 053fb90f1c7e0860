"""Makes the checkout's SDKs for Python and TypeScript usable by tests, without writing to the checkout.

As a program, installs both and prints the result of `node_sdk`. conftest.py has fixtures of the same names.
"""

import hashlib
import os
import shutil
import sys
import sysconfig
import venv
from collections.abc import Iterable
from pathlib import Path

from connect_cases.commands import run

from support.tools import ROOT, install_once

PYTHON_SOURCE = ROOT / "sdk/python"
TYPESCRIPT_SOURCE = ROOT / "sdk/typescript"


def python_sdk(source: Path = PYTHON_SOURCE) -> Path:
    """Returns an interpreter that imports `sdk/python` and all packages of requirements.txt."""

    # Checkouts share the environment of the tests, so the path of this one needs an environment of its own.
    def fill(folder: Path) -> None:
        venv.create(folder, symlinks=True)
        [packages] = folder.glob("lib/python*/site-packages")
        (packages / "afdg.pth").write_text(f"{source}\n{sysconfig.get_path('purelib')}\n")

    key = hashlib.sha256(f"{source} {sys.prefix}".encode()).hexdigest()
    return install_once(f"python-sdk-{key[:12]}", fill) / "bin/python"


def node_sdk(source: Path = TYPESCRIPT_SOURCE) -> Path:
    """Returns a folder `node_modules` with a build of `sdk/typescript`, and all that `node_tools` has."""
    tools = node_tools()
    settings = sorted([*source.glob("*.json"), *source.glob("*.ts")])
    sources = sorted(file for file in (source / "src").rglob("*") if file.is_file())

    def fill(folder: Path) -> None:
        package = folder / "node_modules/afdg"
        shutil.copytree(source / "src", package / "src")
        for file in settings:
            shutil.copy(file, package)
        for entry in tools.iterdir():
            (package.parent / entry.name).symlink_to(entry)
        run("npm", "run", "build", cwd=package)

    return install_once(f"node-sdk-{_digest([*settings, *sources])}", fill) / "node_modules"


def earlier_sdks(commit: str) -> tuple[Path, Path]:
    """Returns the results of `python_sdk` and `node_sdk` for the SDKs of a commit."""

    def fill(folder: Path) -> None:
        folder.mkdir()
        run("git", "archive", f"--output={folder / 'sdk.tar'}", commit, "sdk", cwd=ROOT)
        run("tar", "--extract", "--file=sdk.tar", cwd=folder)

    folder = install_once(f"sdks-{commit}", fill) / "sdk"
    return python_sdk(folder / "python"), node_sdk(folder / "typescript")


def node_tools() -> Path:
    """Returns a folder `node_modules` with the SDK's locked dependencies, such as zod, tsx and tsc."""
    manifests = [TYPESCRIPT_SOURCE / name for name in ["package.json", "package-lock.json"]]

    def fill(folder: Path) -> None:
        folder.mkdir()
        for file in manifests:
            shutil.copy(file, folder)
        run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", cwd=folder)

    return install_once(f"node-tools-{_digest(manifests[1:])}", fill) / "node_modules"


def _digest(files: Iterable[Path]) -> str:
    digest = hashlib.sha256()
    for file in files:
        digest.update(f"{os.path.relpath(file, ROOT)}\0".encode() + file.read_bytes() + b"\0")
    return digest.hexdigest()[:12]


if __name__ == "__main__":
    python_sdk()
    print(node_sdk())
