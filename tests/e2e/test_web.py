"""The HTTP port and streams, with stock clients."""

import json
import subprocess
from pathlib import Path

import pytest

from support import tools

# The aim for 10,000 idle streams. Unlike times and rates, memory hardly depends on the machine's other jobs.
IDLE_MIB_MAX = 256


@pytest.fixture
def connect():
    tools.node_connect()


@pytest.fixture
def schemathesis():
    tools.schemathesis()


def test_stock_clients_work_and_reach_only_what_they_may(check, afdg, connect):
    check("check_web.py", "--afdg", afdg, "curl", "node", "grpcio", "origins", "access")


@pytest.mark.release
def test_streams_miss_nothing_with_faults_and_slow_clients(check, afdg, connect):
    check("check_web.py", "--afdg", afdg, "slow-client", "faults")


@pytest.mark.release
def test_schemathesis_finds_no_server_error(check, afdg, schemathesis):
    check("check_web.py", "--afdg", afdg, "openapi")


def bench(afdg: Path, *options: str) -> dict[str, float]:
    command = [str(afdg), "bench", *options, "--output=json"]
    figures: dict[str, float] = json.loads(subprocess.check_output(command, stdin=subprocess.DEVNULL))
    print(figures)
    return figures


@pytest.mark.long
@pytest.mark.parametrize("workload", ["update", "read"])
def test_json_calls_are_compared_with_grpc(afdg, workload):
    figures = bench(afdg, "--http", f"--workload={workload}", "--seconds=1")
    assert figures["http1_ratio"] > 0 and figures["http2_ratio"] > 0


@pytest.mark.long
def test_an_extension_holds_10_000_idle_streams_within_its_memory(afdg):
    figures = bench(afdg, "--streams")
    assert figures["idle_streams"] == 10_000 and figures["idle_mib"] <= IDLE_MIB_MAX
