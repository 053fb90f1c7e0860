"""SQL reads a million agents. The targets are 30 s on two cores, and 1 GiB for `afdg sql` and DuckDB."""

import contextlib
import os
import re
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from streams.grid import running_grid
from support import forms
from support.agents import ACCOUNT, CENTS, CHANGE_SECONDS_MAX, import_accounts
from support.grid import Grid, json_lines

QUERY = f"""select count(*) as agents, count(distinct key) as keys, max(key::bigint) as last,
    sum(balance[-1])::bigint as cents from agents."{ACCOUNT}\""""
MEMORY_MIB_MAX = 1_024
SAMPLE_SECONDS = 0.05
HOGS_PER_CORE, NICENESS = 4, 10


@forms.long
@pytest.mark.usefixtures("duckdb")
def test_a_query_over_a_million_agents_has_bounded_memory(afdg: Path, pytestconfig: pytest.Config) -> None:
    agents = pytestconfig.getoption("agents") or 1_000_000
    with running_grid(afdg) as grid:
        import_accounts(grid, agents)
        print(check_query(grid, agents))
        with slow_nodes(grid):
            print(f"on a loaded machine: {check_query(grid, agents)}")
        check_stall(grid, agents)


@contextlib.contextmanager
def slow_nodes(grid: Grid) -> Iterator[None]:
    """Gives the nodes a small share of the processors."""
    for node in grid.nodes:
        for thread in psutil.Process(grid.running[node].pid).threads():
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, thread.id, NICENESS)
    hogs = [f"hog-{number}" for number in range(HOGS_PER_CORE * (os.cpu_count() or 1))]
    for name in hogs:
        grid.spawn(name, [sys.executable, "-c", "while True: pass"])
    yield
    grid.kill(*hogs)


def check_stall(grid: Grid, agents: int) -> None:
    """Freezes the nodes until the usual retries of a page have failed."""
    nodes, result = [grid.running[node] for node in grid.nodes], grid.folder / "stalled.jsonl"
    for node in nodes:
        node.send_signal(signal.SIGSTOP)
    try:
        with result.open("w") as file:
            grid.spawn("stalled", grid.command("sql", QUERY, "-ojson"), stdout=file)
        grid.wait("the query waits", lambda: "waiting for the grid" in grid.log("stalled"))
    finally:
        for node in nodes:
            node.send_signal(signal.SIGCONT)
    grid.finish("stalled")
    check_result(result, agents)


def check_result(result: Path, agents: int) -> None:
    expected = {"agents": agents, "keys": agents, "last": agents - 1, "cents": agents * CENTS}
    assert json_lines(result.read_text()) == [expected], result.read_text()


def check_query(grid: Grid, agents: int) -> str:
    result, began, peak_kib = grid.folder / "result.jsonl", time.monotonic(), 0
    with result.open("w") as file:
        process = grid.spawn("sql", grid.command("sql", QUERY, "-ojson"), stdout=file)
    command = psutil.Process(process.pid)
    while process.poll() is None:
        assert time.monotonic() - began < CHANGE_SECONDS_MAX, "the query does not end"
        peak_kib = max(peak_kib, sum(map(peak_kib_of, [command, *command.children(recursive=True)])))
        time.sleep(SAMPLE_SECONDS)
    seconds = time.monotonic() - began
    grid.finish("sql")
    check_result(result, agents)
    summary = f"{agents:,} agents in {seconds:.1f} s, with at most {peak_kib // 1_024} MiB"
    assert peak_kib <= MEMORY_MIB_MAX * 1_024, summary
    return summary


def peak_kib_of(process: psutil.Process) -> int:
    """Returns the largest resident size since the start, or 0 if the process has ended."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return sum(
            map(int, re.findall(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{process.pid}/status").read_text()))
        )
    return 0
