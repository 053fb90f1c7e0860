"""Calls the agents of rogue.py and rogue.ts."""

import itertools

import psutil

from workers.client import CallError
from workers.grid import WorkerGrid

PANICKED = "HANDLER_PANICKED"


class Rogue:
    """Each call goes to a new agent, so that a stuck turn blocks no later call."""

    def __init__(self, grid: WorkerGrid, language: str) -> None:
        self.grid, self.language, self.client = grid, language, grid.client
        self._numbers = itertools.count()

    def agent(self) -> str:
        return f"{self.language}.v1.Rogue/{next(self._numbers)}"

    def do(self, act: str, place: str = "handler", argument: object = "") -> str:
        return str(self.client.call(self.agent(), "Do", act=act, place=place, argument=str(argument)).value)

    def fail(self, act: str, place: str = "handler", argument: object = "") -> CallError:
        return self.client.failure(self.agent(), "Do", act=act, place=place, argument=str(argument))

    def process(self, act: str = "pid", argument: object = "") -> psutil.Process:
        """Returns the process whose id an act returns. It must descend from a node of the grid."""
        pid = int(self.do(act, argument=argument))
        nodes = [name for name in self.grid.running if name.startswith("node")]
        [found] = [one for node in nodes for one in self.grid.descendants(node) if one.pid == pid]
        return found


def expect(error: CallError, reason: str, *texts: str) -> None:
    assert error.reason == reason and all(text in error.message for text in texts), (
        f"expected {reason} with {texts}, but got {str(error)[:2_000]}"
    )
