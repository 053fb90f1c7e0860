"""schemathesis finds no server error, and no response that differs from /openapi.json."""

import os
import subprocess
from pathlib import Path

import pytest

from support import tools
from web.grid import BOOKING, create_grid, running, url_of

CHECKS = [
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
]
EXAMPLES = 10
# A call that waits beyond its timeout rightly gets the status 504. So `Book`, which waits for a payment, is
# only sent. And sends come last, because a call with the idempotency key of a delayed send waits for it.
RUNS = [
    ["--include-operation-id-regex=^(call|get|attach|complete|reject)_", f"--exclude-path=/{BOOKING}/Book"],
    # Without a timeout, a stream would not end.
    ["--include-tag=streams", "--header=Connect-Timeout-Ms: 2000"],
    ["--include-operation-id-regex=^send_"],
]


@pytest.fixture
def schemathesis() -> Path:
    return tools.schemathesis()


@pytest.mark.release
def test_schemathesis_finds_no_server_error(afdg: Path, schemathesis: Path) -> None:
    with running(create_grid(afdg)) as grid:
        command = [schemathesis, "run", url_of(grid, "/openapi.json"), f"--checks={','.join(CHECKS)}"]
        command += [f"--max-examples={EXAMPLES}", "--generation-database=none", "--no-color"]
        variables = os.environ | {"no_proxy": "127.0.0.1"}
        for options in RUNS:
            subprocess.run([*command, *options], cwd=grid.folder, env=variables, check=True)
