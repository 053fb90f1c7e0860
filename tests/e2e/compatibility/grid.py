"""A grid of processes whose region nodes host the agents of the tests."""

import json
import re
import ssl
from typing import Any

from compatibility.programs import Programs
from support.grid import NODES, Grid
from support.kafka_wire import Connection
from support.ports import LOOPBACK
from support.programs import newest_format

# The servers with a data folder. Each folder has its server's name.
STORING = ["catalog", *NODES]
REASON = "--reason=compatibility"
TIMEOUT = "--timeout=60s"
# An older cluster raises itself to this format version, and serves nothing before.
FORMAT_VERSION_MIN = 20


def create_grid(programs: Programs, host: str = LOOPBACK) -> Grid:
    """`host` is the loopback address of the servers with a data folder."""
    grid = Grid(programs.afdg, regions=2, kafka=True, host=host, is_ready=all_regions_answer)
    for node in NODES:
        grid.commands[node][:3] = [programs.node]
    return grid


def all_regions_answer(grid: Grid) -> bool:
    """Dead letters and stuck turns may exist."""
    status = grid.status()
    has_nodes = status.get("nodes_live") == len(NODES)
    return has_nodes and status["regions_with_leader"] == grid.regions and grid.run("agent", "list")


def wait_for_floor(grid: Grid) -> None:
    """Waits until the cluster has raised itself to the oldest format that the program serves."""
    grid.wait("the format is raised", lambda: grid.status().get("format_version", 0) >= FORMAT_VERSION_MIN)
    assert grid.status()["format_version"] == FORMAT_VERSION_MIN, "only an operator raises it further"


def upgrade(grid: Grid) -> None:
    """Raises the format to the newest one."""
    grid.repeat("cluster", "upgrade", REASON)
    grid.wait("the format is the newest", lambda: grid.status().get("format_version") == newest_format())


def restart(grid: Grid, programs: Programs, minutes: int) -> None:
    """Kills all servers, and starts them with the clock at that many minutes after the data was written."""
    servers = list(grid.running)
    grid.kill(*servers)
    programs.set_clock(minutes)
    grid.start_and_wait(*servers)


def ask(grid: Grid, *arguments: str) -> list[Any]:
    """Runs `afdg ARGUMENTS -o json`, and returns the printed values."""
    return json_values(grid.output(*arguments, "-ojson"))


def tell(grid: Grid, verb: str, agent: str, method: str, *options: str, **request: object) -> Any:
    """Runs `afdg call` or `afdg send`, and returns the response."""
    return ask(grid, verb, agent, method, json.dumps(request), TIMEOUT, *options)[0]


def connect_kafka(grid: Grid) -> Connection:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The certificate is valid by the grid's clock, which this process does not share.
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    tls.load_cert_chain(grid.admin / "tls.crt", grid.admin / "tls.key")
    return Connection(grid.broker, tls=tls)


def json_values(text: str) -> list[Any]:
    """Parses a sequence of JSON values, each of which starts on a new line without indentation."""
    return [json.loads(part) for part in re.split(r'^(?=[\[{"])', text, flags=re.MULTILINE) if part]
