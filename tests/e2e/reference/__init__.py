"""Generates the reference pages of the manual, one per module. `python -m reference` stores them.

A generator raises `SourceError` if it can't parse an item, or if an item has no description.
"""

from collections.abc import Callable
from pathlib import Path

from reference import commands, errors, grpc_api, limits, metrics, planted_bugs, settings
from support.tools import ROOT

FOLDER = ROOT / "docs/reference"
# Each generator gets the program `afdg`.
PAGES: dict[str, Callable[[Path], str]] = {
    "commands.md": commands.generate,
    "errors.md": lambda _: errors.generate(),
    "grpc.md": lambda _: grpc_api.generate(),
    "limits.md": lambda _: limits.generate(),
    "metrics.md": lambda _: metrics.generate(),
    "planted-bugs.md": lambda _: planted_bugs.generate(),
    "settings.md": settings.generate,
}
