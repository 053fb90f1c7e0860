"""Calls the agents of rogue.py and rogue.ts."""

import contextlib
import itertools

import psutil

from support.grid import Grid
from workers.client import CallError, Client
from workers.project import Project

PANICKED = "HANDLER_PANICKED"
# A looping action gets five attempts, each of which lasts for `--worker-hang-ms`.
CALL_SECONDS_MAX = 240


class Rogue:
    """Each call goes to a new agent, so that a stuck turn blocks no later call. Its key is a number."""

    def __init__(self, grid: Grid, project: Project, language: str) -> None:
        self.grid, self.language = grid, language
        self.client = Client(grid.listen["extension"], project, CALL_SECONDS_MAX)
        self._numbers = itertools.count()

    def agent(self) -> str:
        return f"{self.language}.v1.Rogue/{next(self._numbers)}"

    def do(self, act: str, place: str = "handler", argument: object = "") -> str:
        return str(self.client.call(self.agent(), "Do", act=act, place=place, argument=str(argument)).value)

    def fail(self, act: str, place: str = "handler", argument: object = "") -> CallError:
        return self.client.failure(self.agent(), "Do", act=act, place=place, argument=str(argument))

    def processes(self, act: str, place: str = "handler", argument: object = "") -> list[psutil.Process]:
        """Returns the process whose id an act returns, unless it has ended already."""
        pid = int(self.do(act, place, argument))
        with contextlib.suppress(psutil.NoSuchProcess):
            return [psutil.Process(pid)]
        return []


def expect(error: CallError, reason: str, *texts: str) -> None:
    assert error.reason == reason and all(text in error.message for text in texts), (
        f"expected {reason} with {texts}, but got {str(error)[:2_000]}"
    )
