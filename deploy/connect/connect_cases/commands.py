"""Runs short commands."""

import shlex
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import Failure

Command = Sequence[str | Path]


def run(*command: str | Path, stdin: str = "", **options: Any) -> str:
    """Runs a command, which must succeed, and returns its output. `options` are those of `subprocess.run`."""
    if not shutil.which(command[0]):
        raise Failure(f"{command[0]} is not on PATH: install it")
    done = subprocess.run(command, input=stdin, capture_output=True, encoding="utf-8", **options)
    if done.returncode != 0:
        raise Failure(f"{quoted(command)} has exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return str(done.stdout)


def curl(*arguments: str | Path) -> list[str | Path]:
    """Returns a command for a request to this machine. It ignores the user's proxy and .curlrc."""
    return [
        "curl",
        "--disable",
        "--noproxy",
        "*",
        "--silent",
        "--show-error",
        "--max-time",
        "120",
        *arguments,
    ]


def quoted(command: Command) -> str:
    return shlex.join(map(str, command))
