"""The languages of `sdk/package`, and a shell of an author who has no Rust."""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest
from connect_cases.commands import run

from support.tools import ROOT


@dataclass(frozen=True)
class Language:
    name: str
    # The ending of its files, and the language of its code blocks.
    suffix: str
    block: str
    test_file: str
    # Commands in a folder beside `my packages`.
    install: str
    test: str
    # Commands in a new project.
    install_project: str
    test_project: str


PYTHON = Language(
    name="python",
    suffix="py",
    block="python",
    test_file="test_wallet.py",
    install="python3 -m venv .venv && .venv/bin/pip install --no-compile ../my\\ packages/*.whl pytest",
    test="pytest",
    install_project="python3 -m venv .venv && .venv/bin/pip install -r requirements-dev.txt",
    test_project="pytest",
)
TYPESCRIPT = Language(
    name="typescript",
    suffix="ts",
    block="ts",
    test_file="wallet.test.ts",
    install="npm install --loglevel=http ../my\\ packages/*.tgz zod tsx",
    test="tsx --test wallet.test.ts",
    install_project="npm install",
    test_project="npm test",
)
each_language = pytest.mark.parametrize("language", [PYTHON, TYPESCRIPT], ids=lambda language: language.name)


class Shell:
    """Runs commands in a folder, with its installed programs on PATH, but without Rust."""

    def __init__(self, folder: Path):
        folder.mkdir(exist_ok=True)
        self.folder = folder
        unwanted = ("AFDG_", "CARGO", "RUST", "PYTEST_", "PYTHON", "VIRTUAL_ENV")
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(unwanted)}
        path = [folder / ".venv/bin", folder / "node_modules/.bin"]
        for entry in os.get_exec_path():
            if not any(shutil.which(name, path=entry) for name in ["cargo", "rustc", "afdg"]):
                path.append(entry)
        self.env |= {
            "PATH": ":".join(map(str, path)),
            "PIP_CONSTRAINT": str(ROOT / "tests/e2e/requirements.txt"),
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "npm_config_audit": "false",
            "npm_config_prefer_offline": "true",
        }

    def __call__(self, command: str) -> str:
        """Returns all output of a command, which must succeed."""
        return run("bash", "-ec", f"exec 2>&1; {command}", cwd=self.folder, env=self.env)

    def pack(self, afdg: Path, language: Language) -> None:
        options = ["--out", self.folder.parent / "my packages", "--only", language.name, "--compression=1"]
        run(ROOT / "sdk/package", "--afdg", afdg, *options, env=self.env)
