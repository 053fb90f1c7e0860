"""The calls that are counted, and the grid that gets them."""

import os
import random
import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from measure.compare_speed import has_preferred_leaders
from support import sdks
from support.grid import NODES, Grid
from support.wire import protobuf

COUNTERS = 10_000
FILL_IN_FLIGHT = 250
FANOUT = 10
STEPS = 10
# The agent types with the counters.
RUST, PYTHON = "counter.v1.Counter", "counted.v1.Counter"


def key(number: int) -> str:
    return f"bench-{number}"


def update(number: int) -> bytes:
    return bytes(protobuf((1, key(number)), (2, 1)))


def read(number: int) -> bytes:
    return bytes(protobuf((1, key(number))))


def fanout(number: int) -> bytes:
    counters = random.Random(number).sample(range(COUNTERS), FANOUT)
    return bytes(protobuf((1, key(number)), *((2, key(counter)) for counter in counters), (3, 1)))


def workflow(number: int) -> bytes:
    return bytes(protobuf((1, key(number)), (2, STEPS)))


@dataclass(frozen=True)
class Load:
    path: str
    request: Callable[[int], bytes]
    in_flight: int
    bursts: int
    counter_type: str = RUST
    operations_per_call: int = 1

    @property
    def operations(self) -> int:
        return self.in_flight * self.bursts * self.operations_per_call

    def next_burst(self, numbers: random.Random) -> list[bytes]:
        return [self.request(number) for number in numbers.sample(range(COUNTERS), self.in_flight)]


LOADS = {
    "update-1": Load(f"/{RUST}/Add", update, 1, bursts=100),
    "update-64": Load(f"/{RUST}/Add", update, 64, bursts=50),
    "read-64": Load(f"/{RUST}/Get", read, 64, bursts=50),
    "fanout-64": Load("/counter.v1.Fanout/AddMany", fanout, 64, bursts=10),
    "python-64": Load(f"/{PYTHON}/Add", update, 64, bursts=50, counter_type=PYTHON),
    "step-64": Load(f"/{PYTHON}/Run", workflow, 64, bursts=5, counter_type=PYTHON, operations_per_call=STEPS),
}


def first_updates() -> Iterator[list[bytes]]:
    """Returns the bursts that create all counters."""
    for first in range(0, COUNTERS, FILL_IN_FLIGHT):
        yield [update(number) for number in range(first, first + FILL_IN_FLIGHT)]


def create_grid(afdg: Path, counter_type: str) -> Grid:
    """Returns a grid with one region, so that each node is either a leader or a follower."""

    def is_ready(grid: Grid) -> bool:
        return bool(has_preferred_leaders(grid)) and grid.run(
            "call", f"{counter_type}/one", "Add", '{"delta":1}'
        )

    grid = Grid(afdg, tls=False, regions=1, is_ready=is_ready)
    if counter_type == PYTHON:
        os.environ["AFDG_PYTHON"] = str(sdks.python_sdk())
        program = shutil.copy(Path(__file__).with_name("counted.py"), grid.folder)
        subprocess.run([afdg, "proto", program], check=True, capture_output=True)
        for node in NODES:
            grid.commands[node] += [f"--worker={program}", "--workers=1"]
    return grid


def servers_by_role(grid: Grid) -> dict[str, list[str]]:
    leader = grid.json("region", "list")[0]["leader_name"]
    return {
        "extension": ["extension"],
        "leader": [leader],
        "follower": [one for one in NODES if one != leader],
    }
