"""The grids whose data the first release has written: a cluster, and a development grid."""

import json
import subprocess
from pathlib import Path

import grpc

from compatibility.grid import json_values, tell
from support.grid import Grid
from support.ports import LOOPBACK, free_address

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


def create_first_grid(program: Path, host: str = LOOPBACK) -> Grid:
    """Returns a grid with only the settings of the first release."""
    grid = Grid(program, [*STORING, "extension"], tls=False, regions=2, host=host, is_ready=lists_agents)
    grid.configure("catalog", bootstrap={"regions": grid.regions, "replicas": 3, "nodes": len(NODES)})
    grid.configure("extension", drain_delay_ms=None, tokens=None)
    return grid


def lists_agents(grid: Grid) -> bool:
    regions = json_values(grid.execute("region", "list", "-ojson").stdout)
    return bool(regions and regions[0] and grid.run("agent", "list", "--type=bank.v1.Account"))


def start_cluster(grid: Grid) -> None:
    grid.start_and_wait(*STORING, "extension")


def start_dev(grid: Grid) -> None:
    """Starts the development grid on unused ports, at the address of the extension."""
    host = grid.listen["catalog"].partition(":")[0]
    addresses = [free_address(host) for _ in range(4)]
    layout = {"format": 1, "catalogs": addresses[:3], "nodes": addresses[3:], "regions": grid.regions}
    (grid.folder / DEV).mkdir(exist_ok=True)
    (grid.folder / DEV / "dev.json").write_text(json.dumps(layout))
    grid.commands[DEV] = [grid.afdg, "dev", "--data", DEV, "--listen", grid.listen["extension"]]
    usage = subprocess.check_output([grid.afdg, "dev", "--help"], text=True)
    for option in ["--console-listen", "--kafka-listen"]:
        grid.commands[DEV] += [option, "127.0.0.1:0"] if option in usage else []
    grid.start_and_wait(DEV)


def balance(grid: Grid, key: str) -> int:
    return int(tell(grid, "call", f"bank.v1.Account/{key}", "GetBalance").get("cents", 0))


def deposit_unordered(grid: Grid) -> bytes:
    with grpc.insecure_channel(grid.listen["extension"], [("grpc.enable_http_proxy", 0)]) as channel:
        deposit = channel.unary_unary("/bank.v1.Account/Deposit")
        return bytes(deposit(UNORDERED_DEPOSIT, metadata=[("afdg-idempotency-key", "unordered")], timeout=60))
