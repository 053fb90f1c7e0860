"""Stops a grid of an earlier program, migrates its folders, and starts the current program on them.

For programs with format version 0 or 1, to which test_upgrade.py does not apply: they have no TLS, and their
clusters are upgraded automatically, so there is no rollback.
"""

import concurrent.futures
import json
import subprocess
import threading

import grpc
import pytest

from support import forms
from support.grid import Grid
from support.updates import run_client
from support.waiting import SECONDS_MAX, wait_until

ROUNDS_MIN = 100


def read(grid, agent, method, name):
    return int(json.loads(grid.output("call", agent, method)).get(name, 0))


def balance(grid):
    return read(grid, "bank.v1.Account/total", "GetBalance", "cents")


def add_to_totals(grid):
    """Returns the amount added. The last delayed sends are still waiting."""
    stop, wanted = threading.Event(), balance(grid) + ROUNDS_MIN
    with (
        grpc.insecure_channel(grid.listen["extension"], [("grpc.enable_http_proxy", 0)]) as channel,
        concurrent.futures.ThreadPoolExecutor(1) as threads,
    ):
        client = threads.submit(run_client, channel, b"payer", stop)
        try:
            wait_until(f"the balance is {wanted}", lambda: client.done() or balance(grid) >= wanted)
        finally:
            stop.set()
        return client.result()


def use_program(grid, program):
    grid.afdg = program
    for command in grid.commands.values():
        command[0] = program


@forms.long
@pytest.mark.parametrize("earlier", ["596bf1a"], indirect=True)
def test_a_stopped_grid_is_migrated_and_loses_nothing(afdg, earlier):
    grid = Grid(earlier, tls=False)
    # The earlier program lacks these settings.
    grid.configure("extension", drain_delay_ms=None, tokens=None)
    with grid:
        total = add_to_totals(grid)
        for server in grid.running.values():
            server.terminate()
        for name, server in grid.running.items():
            assert server.wait(SECONDS_MAX) == 0, name

        for identity in grid.folder.glob("*/IDENTITY"):
            subprocess.run([afdg, "migrate", identity.parent], check=True)
        use_program(grid, afdg)
        grid.start(*grid.commands)
        wait_until("the grid is healthy", lambda: grid.run("status"))
        wait_until("topics can be created", lambda: grid.run("topic", "create", "events", "--reason=test"))
        assert balance(grid) == total
        total += add_to_totals(grid)
        assert balance(grid) == total
        describe = ["agent", "describe", "counter.v1.Counter/total", "-ojson"]
        wait_until("no send waits", lambda: json.loads(grid.output(*describe))["sends"] == 0)
        assert read(grid, "counter.v1.Counter/total", "Get", "value") == total
    print(f"{3 * total} messages to both programs took effect once")
