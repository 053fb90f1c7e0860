"""The grids whose data the first release has written: a cluster, and a development grid."""

import json
import subprocess
from pathlib import Path
from typing import Any, Self

import grpc

from compatibility.grid import TIMEOUT, json_values
from support.grid import LocalGrid, free_addresses, wait_until

# With three replicas on four nodes, one region can lose its majority while the other keeps it.
NODES = ["node-1", "node-2", "node-3", "node-4"]
STORING = ["catalog", *NODES]
# The folder of the development grid.
DEV = "dev"
# The file with the names of the agents that had to be in a certain region.
AGENTS = "agents.json"
# Delayed sends and schedules become due after this time.
DUE_MINUTES = 120
PURCHASES = 40
# A deposit of 9 cents into the account `unordered`, with the second field first.
UNORDERED_DEPOSIT = b"\x10\x09\x0a\x09unordered"


class FirstGrid(LocalGrid):
    """Has only the settings of the first release. `current` makes certificates, which are not used."""

    def __init__(self, current: Path, program: Path, host: str = "127.0.0.1") -> None:
        self._host = host
        super().__init__(current, tls=False, servers=[*STORING, "extension"], regions=2)
        self.afdg = program
        for command in self.commands.values():
            command[0] = program

    def __enter__(self) -> Self:
        return self

    def configure(self, server: str) -> list[Any]:
        for name in STORING:
            self.listen[name] = self.listen[name].replace("127.0.0.1", self._host)
        command = super().configure(server)
        lines = (
            command[-1].read_text().replace("nodes = 3", f"nodes = {len(NODES)}").splitlines(keepends=True)
        )
        command[-1].write_text("".join(line for line in lines if not line.startswith(("drain_", "tokens "))))
        return list(command)

    def start_cluster(self) -> None:
        self.start(*STORING, "extension")
        self.wait_until_ready()

    def start_dev(self) -> None:
        """Starts the development grid on unused ports, at the address of the extension."""
        addresses = [address.replace("127.0.0.1", self._host) for address in free_addresses(4)]
        layout = {"format": 1, "catalogs": addresses[:3], "nodes": addresses[3:], "regions": self.regions}
        (self.folder / DEV).mkdir(exist_ok=True)
        (self.folder / DEV / "dev.json").write_text(json.dumps(layout))
        self.commands[DEV] = [self.afdg, "dev", "--data", DEV, "--listen", self.listen["extension"]]
        usage = subprocess.check_output([self.afdg, "dev", "--help"], text=True)
        for option in ["--console-listen", "--kafka-listen"]:
            self.commands[DEV] += [option, "127.0.0.1:0"] if option in usage else []
        self.start(DEV)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            assert all(process.poll() is None for process in self.running.values()), "a server has exited"
            regions = json_values(self.execute("region", "list", "-ojson").stdout)
            return bool(regions and regions[0] and self.run("agent", "list", "--type=bank.v1.Account"))

        wait_until("the grid is ready", is_ready)

    def ask(self, *arguments: str) -> list[Any]:
        """Runs `afdg ARGUMENTS -o json`, and returns the printed values."""
        return json_values(self.output(*arguments, "-ojson"))

    def tell(self, verb: str, agent: str, method: str, *options: str, **request: object) -> Any:
        """Runs `afdg call` or `afdg send`, and returns the response."""
        return self.ask(verb, agent, method, json.dumps(request), TIMEOUT, *options)[0]

    def balance(self, key: str) -> int:
        return int(self.tell("call", f"bank.v1.Account/{key}", "GetBalance").get("cents", 0))

    def deposit_unordered(self) -> bytes:
        with grpc.insecure_channel(self.listen["extension"], [("grpc.enable_http_proxy", 0)]) as channel:
            deposit = channel.unary_unary("/bank.v1.Account/Deposit")
            return bytes(
                deposit(UNORDERED_DEPOSIT, metadata=[("afdg-idempotency-key", "unordered")], timeout=60)
            )
