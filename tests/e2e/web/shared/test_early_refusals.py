"""A client that is still sending its body gets the refusal, on every port that speaks HTTP."""

import contextlib
import http.client
from pathlib import Path

import pytest
from connect_cases.commands import curl, run

from support.grid import Grid
from support.waiting import SECONDS_MAX

# Each port refuses this path without reading the body.
PATH = "/no.v1.Type/Method"
# More than any port accepts, and more than the buffers of a connection hold.
LARGE_BYTES = 12_000_000
# The response races with the body.
ATTEMPTS = 10


def address_of(grid: Grid, port: str) -> str:
    return {"http": grid.http, "console": grid.console, "grpc": grid.listen}[port]["extension"]


@pytest.mark.parametrize(("port", "status"), [("http", 404), ("console", 403), ("grpc", 415)])
def test_curl_gets_the_status_over_http2(grid: Grid, scratch: Path, port: str, status: int) -> None:
    body = scratch / "body"
    options = ["--http2-prior-knowledge", "--include", "--data-binary", f"@{body}"]
    for size in [50, LARGE_BYTES]:
        body.write_bytes(size * b" ")
        for _ in range(ATTEMPTS):
            response = run(*curl(*options, f"http://{address_of(grid, port)}{PATH}"))
            assert response.startswith(f"HTTP/2 {status}"), (size, response)


@pytest.mark.parametrize(("port", "status"), [("http", 404), ("console", 403), ("grpc", 505)])
def test_python_gets_the_status_after_it_has_sent_everything(grid: Grid, port: str, status: int) -> None:
    connection = http.client.HTTPConnection(address_of(grid, port), timeout=SECONDS_MAX)
    with contextlib.closing(connection):
        connection.request("POST", PATH, LARGE_BYTES * b" ")
        assert connection.getresponse().status == status
