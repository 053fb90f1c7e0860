"""Fills the disks of a grid with default settings, deletes agents, and waits for the space to return.

Each region node gets a small file system, in a mount namespace of this program.
"""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from support.grid import LocalGrid, argument_parser, wait_until

NODES = ["node-1", "node-2", "node-3"]
TYPE = "shop.v1.Customer"
MIB = 1 << 20
AGENTS_PER_IMPORT = 100
# The promise: this part of the deleted data's space is free within this time.
RETURNED_MIN = 0.7
RETURN_SECONDS_MAX = 600
IN_NAMESPACE = "CHECK_SPACE_HAS_NAMESPACE"


class SmallDisks(LocalGrid):
    def __init__(self, afdg: Path, regions: int | None, disk_mib: int) -> None:
        super().__init__(afdg, tls=False, regions=regions)
        self.agents: list[int] = []
        for node in NODES:
            (self.folder / node).mkdir()
            mount = ["mount", "-t", "tmpfs", "-o", f"size={disk_mib}m", "none", self.folder / node]
            subprocess.run(mount, check=True)

    def __exit__(self, *error: object) -> None:
        print(*(line for line in self.log(NODES[0]).splitlines() if "compact" in line), sep="\n")
        self.kill(*self.running)
        for node in NODES:
            subprocess.run(["umount", self.folder / node], check=True)
        super().__exit__(*error)

    def used(self) -> list[int]:
        ended = [name for name, process in self.running.items() if process.poll() is not None]
        assert not ended, f"{ended} have stopped"
        return [shutil.disk_usage(self.folder / node).used for node in NODES]

    def count_in_logs(self, text: str) -> int:
        return sum(self.log(node).count(text) for node in NODES)

    def add(self) -> bool:
        """Imports about 10 MB. Returns `False` if the disks are full."""
        first = max(self.agents, default=-1) + 1
        numbers = range(first, first + AGENTS_PER_IMPORT)
        file = self.folder / "agents.jsonl"
        file.write_text("".join(json.dumps(exported(number)) + "\n" for number in numbers))
        done = self.execute("agent", "import", file, "--replace", "--reason=a test")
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
        wait_until("the agents are deleted", lambda: self.run(*command))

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
        self.kill(*NODES)
        self.start(*NODES)

    def verify(self) -> None:
        wait_until("the grid is healthy and accepts writes", lambda: self.run("status") and self.call())
        # Without agents, the export fails.
        found = map(json.loads, self.execute("agent", "export", "--type", TYPE).stdout.splitlines())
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


def check_full_disks(afdg: Path, regions: int | None, tenths: int) -> None:
    with SmallDisks(afdg, regions, 256) as grid:
        grid.fill()
        grid.delete_and_wait(tenths)
        grid.verify()
        if grid.agents:
            grid.delete_and_wait(10, interrupt=True)
            grid.verify()
        assert grid.add()


def check_large_disks(afdg: Path, regions: int | None) -> None:
    with SmallDisks(afdg, regions, 2_048) as grid:
        for _ in range(15):
            assert grid.add()
        # Without the log, which would return space by itself.
        wait_until("the logs are short", lambda: all(map(grid.log_is_short, NODES)), RETURN_SECONDS_MAX)
        grid.delete_and_wait(3)
        grid.verify()


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("disks", choices=["full", "large"])
    parser.add_argument("--regions", type=int, help="default: one per node")
    parser.add_argument("--tenths", type=int, default=5, help="part of the agents that is deleted first")
    arguments = parser.parse_args()
    if IN_NAMESPACE not in os.environ:
        command = ["unshare", "--map-root-user", "--mount", sys.executable, "-u", *sys.argv]
        os.execvpe(command[0], command, os.environ | {IN_NAMESPACE: "1"})
    if arguments.disks == "full":
        check_full_disks(arguments.afdg, arguments.regions, arguments.tenths)
    else:
        check_large_disks(arguments.afdg, arguments.regions)


if __name__ == "__main__":
    main()
