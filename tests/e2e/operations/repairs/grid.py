"""A local grid that loses disks."""

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.grid import SERVERS, LocalGrid, wait_until

REASON = "--reason=test"
COUNTER = "counter.v1.Counter"
# Enough to have some in each of three regions.
COUNTERS = [f"{COUNTER}/c{number}" for number in range(12)]


class RepairGrid(LocalGrid):
    """Three regions on three nodes."""

    def __init__(
        self, afdg: Path, replicas: int = 3, tls: bool = False, servers: list[str] = SERVERS
    ) -> None:
        super().__init__(afdg, tls=tls, servers=servers, kafka=True)
        for config in self.folder.glob("catalog*.toml"):
            config.write_text(config.read_text().replace("replicas = 3", f"replicas = {replicas}"))

    def lose(self, *names: str) -> None:
        """Kills servers if they run, and deletes their data."""
        self.kill(*self.running.keys() & names)
        for name in names:
            shutil.rmtree(self.folder / name)

    @contextmanager
    def requiring_node_1(self) -> Iterator[None]:
        """Stops node-3 during the block, so that every write needs the acknowledgement of node-1.

        The lag that the catalog reports would prove nothing, because it is as old as the last heartbeat.
        """
        self.kill("node-3")
        yield
        # Otherwise, the next wait could end on a heartbeat from before the kill.
        wait_until("node-3 is missed", lambda: not self.is_live("node-3"))
        self.start("node-3")
        wait_until("node-3 is live", lambda: self.is_live("node-3"))

    def is_live(self, name: str) -> bool:
        return any(node["name"] == name and node["state"] == "live" for node in self.json("node", "list"))

    def until(self, *arguments: str) -> None:
        """Repeats a command until it succeeds."""
        wait_until(f"afdg {' '.join(arguments)} succeeds", lambda: self.run(*arguments))

    def json(self, *arguments: str) -> Any:
        return json.loads(self.output(*arguments, "-ojson"))

    def fails(self, *arguments: str, saying: str) -> str:
        """Runs a command that must fail with a text, and returns its output."""
        done = self.execute(*arguments)
        assert done.returncode != 0 and saying in " ".join(done.stderr.split()), done
        return str(done.stdout)

    def add_to_counters(self) -> None:
        for counter in COUNTERS:
            self.output("call", counter, "Add", '{"delta":1}')

    def counts(self) -> dict[str, int]:
        replies = {counter: json.loads(self.output("call", counter, "Get")) for counter in COUNTERS}
        return {counter: int(reply.get("value", 0)) for counter, reply in replies.items()}

    def publish(self, topic: str, partition: int, *values: str) -> None:
        for value in values:
            self.output("topic", "publish", topic, f"--partition={partition}", value)

    def read(self, topic: str, *options: str) -> list[str]:
        lines = self.output("topic", "read", topic, *options, "-ojson").splitlines()
        return [json.loads(line)["value"] for line in lines]
