"""Fills the disks of a grid with default settings, deletes agents, and waits for the space to return."""

import contextlib
import hashlib
import json
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from operations.disks import mount_disks
from support.grid import NODES, Grid
from support.waiting import wait_until

TYPE = "shop.v1.Customer"
MIB = 1 << 20
AGENTS_PER_IMPORT = 100
# The promise: this part of the deleted data's space is free within this time.
RETURNED_MIN = 0.7
RETURN_SECONDS_MAX = 600

# Each test waits up to three times for a step that may take ten minutes.
pytestmark = pytest.mark.timeout(2_400, func_only=True)


@pytest.mark.release
def test_full_disks_regain_the_space_of_deleted_agents(afdg: Path, pytestconfig: pytest.Config) -> None:
    with small_disks(afdg, pytestconfig.getoption("regions"), 256) as disks:
        disks.fill()
        # With three regions, a quick deletion of more than 40 % can need an operator: see ADR 0037.
        disks.delete_and_wait(pytestconfig.getoption("tenths") or 3)
        disks.verify()
        if disks.agents:
            disks.delete_and_wait(10, interrupt=True)
            disks.verify()
        assert disks.add()


@pytest.mark.long
def test_large_disks_regain_the_space_of_deleted_agents(afdg: Path, pytestconfig: pytest.Config) -> None:
    with small_disks(afdg, pytestconfig.getoption("regions"), 2_048) as disks:
        for _ in range(15):
            assert disks.add()
        # Without the log, which would return space by itself.
        wait_until("the logs are short", lambda: all(map(disks.log_is_short, NODES)), RETURN_SECONDS_MAX)
        disks.delete_and_wait(3)
        disks.verify()


@contextlib.contextmanager
def small_disks(afdg: Path, regions: int | None, disk_mib: int) -> Iterator["Disks"]:
    """Runs a grid whose nodes each have a small file system."""
    grid = Grid(afdg, tls=False, regions=regions)
    folder = mount_disks(grid, dict.fromkeys(NODES, disk_mib))
    with grid:
        try:
            yield Disks(grid, folder)
        finally:
            print(*(line for line in grid.log(NODES[0]).splitlines() if "compact" in line), sep="\n")


class Disks:
    """The disks of a grid's nodes, and the agents on them."""

    def __init__(self, grid: Grid, folder: Path) -> None:
        """`folder` is the grid's folder as the nodes see it."""
        self.grid = grid
        self.folder = folder
        self.agents: list[int] = []

    def used(self) -> list[int]:
        ended = [name for name, process in self.grid.running.items() if process.poll() is not None]
        assert not ended, f"{ended} have stopped"
        return [shutil.disk_usage(self.folder / node).used for node in NODES]

    def count_in_logs(self, text: str) -> int:
        return sum(self.grid.log(node).count(text) for node in NODES)

    def add(self) -> bool:
        """Imports about 10 MB. Returns `False` if the disks are full."""
        first = max(self.agents, default=-1) + 1
        numbers = range(first, first + AGENTS_PER_IMPORT)
        file = self.grid.folder / "agents.jsonl"
        file.write_text("".join(json.dumps(exported(number)) + "\n" for number in numbers))
        done = self.grid.execute("agent", "import", file, "--replace", "--reason=a test")
        if done.returncode == 0:
            self.agents += numbers
            return True
        self.delete(numbers)
        # While disks fill up, leaders change, and an import can run out of time.
        error = " ".join(done.stderr.split())
        assert "nearly full" in error or "deadline" in error, error
        return "nearly full" not in error

    def fill(self) -> None:
        """Imports until the disks stay full. The first refusal only makes the nodes shorten their logs."""
        while True:
            were_short = all(map(self.log_is_short, NODES))
            if not self.add() and were_short:
                return
            self.used()

    def log_is_short(self, node: str) -> bool:
        sizes = subprocess.run(["du", "-sm", self.folder / node / "wal"], capture_output=True, text=True)
        return int(sizes.stdout.split()[0]) <= 10

    def delete(self, numbers: Sequence[int]) -> None:
        command = ["agent", "delete", *map(agent, numbers), "--reason=a test"]
        wait_until("the agents are deleted", lambda: self.grid.run(*command))

    def delete_and_wait(self, tenths: int, interrupt: bool = False) -> None:
        """Deletes agents all over the key space, and waits until the disks have regained their space."""
        before, began = self.used(), time.monotonic()
        deleted = [number for place, number in enumerate(self.agents) if place % 10 < tenths]
        allowed = [used * (1 - RETURNED_MIN * len(deleted) / len(self.agents)) for used in before]
        self.agents = sorted(set(self.agents) - set(deleted))
        compactions = self.count_in_logs("compacting the rows")
        self.delete(deleted)
        if interrupt:
            self.kill_nodes_in_a_compaction(compactions)

        def has_returned() -> bool:
            return all(used <= most for used, most in zip(self.used(), allowed, strict=True))

        try:
            wait_until("the space has returned", has_returned, RETURN_SECONDS_MAX)
        finally:
            sizes = [[used // MIB for used in moment] for moment in (before, self.used())]
            print(
                f"{10 * tenths} % deleted: {sizes[0]} -> {sizes[1]} MiB in {time.monotonic() - began:.0f} s"
            )

    def kill_nodes_in_a_compaction(self, earlier: int) -> None:
        give_up = time.monotonic() + RETURN_SECONDS_MAX
        while self.count_in_logs("compacting the rows") == earlier:
            assert time.monotonic() < give_up, "no compaction has begun"
            time.sleep(0.05)
        self.grid.kill(*NODES)
        self.grid.start(*NODES)

    def verify(self) -> None:
        wait_until(
            "the grid is healthy and accepts writes", lambda: self.grid.run("status") and self.grid.call()
        )
        # Without agents, the export fails.
        found = map(json.loads, self.grid.execute("agent", "export", "--type", TYPE).stdout.splitlines())
        wanted = {agent(number): exported(number) for number in self.agents}
        assert {one["agent"]: one for one in found} == wanted, "the remaining agents have changed"
        assert not self.count_in_logs("set damaged checkpoints aside")


def agent(number: int) -> str:
    return f"{TYPE}/c{number}"


def exported(number: int) -> dict[str, object]:
    """Returns an agent with 100 kB: in many small rows, or in a few large ones."""
    count = 100 if number % 3 else 5
    texts = (
        hashlib.shake_128(f"{number} {item}".encode()).hexdigest(50_000 // count) for item in range(count)
    )
    purchases = [{"date": text, "amount_cents": number} for text in texts]
    return {"agent": agent(number), "entities": {"purchases": purchases}}
