"""A local grid with an HTTP port that hosts examples/tickets, and the ways to reach it."""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
from connect_cases.commands import Command, curl, run

from support import stubs
from support.grid import SERVERS, Grid

SHOW, BOOKING, ACCOUNT = "tickets.v1.Show", "tickets.v1.Booking", "bank.v1.Account"
# The only origin that may use the port.
ORIGIN = "https://shop.example"
POLL_SECONDS = 0.1
tickets_pb2, tickets_pb2_grpc = stubs.load("tickets/v1/tickets.proto")


@dataclass(frozen=True)
class Response:
    version: str
    status: int
    headers: dict[str, str]
    text: str

    def result(self, status: int = 200) -> Any:
        assert self.status == status, self
        return json.loads(self.text)

    def refusal(self) -> tuple[int, str, str]:
        """Returns the status, the code and the reason of an error."""
        assert self.status >= 400, self
        error = json.loads(self.text)
        return self.status, error["code"], error["details"][0]["debug"]["reason"]


def create_grid(afdg: Path, tls: bool = False, servers: list[str] = SERVERS, console: bool = False) -> Grid:
    return Grid(
        afdg,
        servers,
        tls=tls,
        console=console,
        regions=1,
        http_origins=[ORIGIN],
        node_flags=["--example=tickets"],
        pause_seconds=POLL_SECONDS,
    )


@contextlib.contextmanager
def running(grid: Grid) -> Iterator[Grid]:
    """Runs a grid in which no server may panic."""
    with grid:
        grid.wait_for_newest_format()
        yield grid
        grid.check_logs()


def url_of(grid: Grid, path: str = "", extension: str = "extension") -> str:
    return f"{'https' if grid.tls else 'http'}://{grid.http[extension]}{path}"


def curl_command(grid: Grid, path: str, *options: str | Path, extension: str = "extension") -> Command:
    trust = ["--cacert", grid.admin / "ca.crt"] if grid.tls else []
    return curl(*trust, *options, url_of(grid, path, extension))


def fetch(grid: Grid, path: str, *options: str | Path) -> Response:
    head, _, text = run(*curl_command(grid, path, "--include", *options)).partition("\n\n")
    first, *lines = head.splitlines()
    version, status = first.split()[:2]
    headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
    return Response(version, int(status), headers, text)


def post(grid: Grid, path: str, body: object, *options: str | Path) -> Response:
    return fetch(grid, path, "-HContent-Type: application/json", "--data", json.dumps(body), *options)


def open_channel(grid: Grid, extension: str = "extension") -> grpc.Channel:
    if grid.tls:
        return grid.connect()
    options = [("grpc.enable_http_proxy", 0), ("grpc.max_reconnect_backoff_ms", 1_000)]
    return grpc.insecure_channel(grid.listen[extension], options)
