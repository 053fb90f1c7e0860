"""A local grid with default settings, accounts and a topic."""

import concurrent.futures
import contextlib
import json
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from support.grid import LocalGrid

REASON = "--reason=test"
ACCOUNT = "bank.v1.Account"
TOPIC = "events"
# The first balance of every account. More than the clients can spend.
CENTS = 1_000_000
# Number of imports at the same time. Each has only one request in flight.
IMPORTS = 8
# Time limit for a change, an import or an export, with a million agents on a busy machine.
CHANGE_SECONDS_MAX = 1_200
# The largest region of a balanced cluster has at most this many times the slots of the smallest.
IMBALANCE_MAX = 1.25


class ShiftGrid(LocalGrid):
    """By default, the cluster has no `bootstrap.regions`."""

    def __init__(self, afdg: Path, servers: list[str], regions: int | None = None) -> None:
        super().__init__(afdg, tls=False, servers=servers, regions=regions, kafka=True)

    def fill(self, agents: int) -> None:
        """Creates the topic, and the accounts with the keys from 0."""
        self.wait_for_newest_format()
        self.output("topic", "create", TOPIC, REASON)

        def import_part(part: int) -> None:
            file = self.folder / f"accounts-{part}.jsonl"
            with file.open("w") as lines:
                for key in range(part, agents, IMPORTS):
                    lines.write(f'{{"agent":"{ACCOUNT}/{key}","entities":{{"balance":[{CENTS}]}}}}\n')
            self._run_long("agent", "import", str(file), REASON, output=subprocess.DEVNULL)

        with timed(f"import of {agents:,} agents"), concurrent.futures.ThreadPoolExecutor(IMPORTS) as pool:
            list(pool.map(import_part, range(IMPORTS)))

    def balances(self) -> Iterator[tuple[int, int]]:
        """Yields the key and the balance of every account."""
        with (self.folder / "export.jsonl").open("w+") as lines:
            self._run_long("agent", "export", "--type", ACCOUNT, output=lines)
            lines.seek(0)
            for agent in map(json.loads, lines):
                yield int(agent["agent"].partition("/")[2]), agent["entities"]["balance"][0]

    def _run_long(self, *arguments: str, output: IO[str] | int) -> None:
        command = [str(self.afdg), *arguments, "--endpoint", self.listen["extension"]]
        subprocess.run(command, stdout=output, check=True, timeout=CHANGE_SECONDS_MAX)

    def is_settled(self, nodes: list[str]) -> bool:
        """Returns whether there is one region per node, all of about the same size and on these nodes."""
        for name, process in self.running.items():
            assert process.poll() is None, f"{name} has exited with {process.returncode}"
        status = self.status()
        if not status.get("healthy") or status["regions"] != len(nodes):
            return False
        if status["shifts"] or status["region_changes"] or status["replicas_moving"]:
            return False
        regions = json.loads(self.execute("region", "list", "-ojson").stdout or "[]")
        sizes = [sum(own["last"] - own["first"] + 1 for own in region["slots"]) for region in regions]
        used = {name for region in regions for name in region["replica_names"]}
        return len(sizes) == len(nodes) and max(sizes) <= IMBALANCE_MAX * min(sizes) and used == set(nodes)

    def peak_mib(self, server: str) -> int:
        """Returns the largest resident size of a running server since its start."""
        status = Path(f"/proc/{self.running[server].pid}/status").read_text()
        [kib] = re.findall(r"VmHWM:\s*(\d+) kB", status)
        return int(kib) // 1_024

    def check_logs(self) -> None:
        for server in self.commands:
            assert "panicked" not in self.log(server), f"{server} has panicked"


@contextlib.contextmanager
def timed(what: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - began:.1f} s")
