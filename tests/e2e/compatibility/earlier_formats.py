"""Writes data that only programs of earlier formats produce. test_earlier_formats.py expects exactly this.

Each fixture needs the program of its commit. By default, that program is built:

    tests/e2e/run --python -m compatibility.earlier_formats 12-rounds [--afdg PROGRAM]
"""

import argparse
import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from connect_cases.commands import run

from compatibility.data_folders import HOST, read_data_folders
from compatibility.grid import REASON, tell
from compatibility.programs import Programs
from support import sdks
from support.grid import NODES, SERVERS, Grid
from support.ports import LOOPBACK
from support.programs import binary_of
from support.release import Archive, read_files
from support.tools import ROOT

ONE_NODE = ["catalog", "node-1", "extension"]
# The files of workers, by language. The package of their agent types is `LANGUAGE.v1`.
WORKERS = {"python": "workflows.py", "typescript": "workflows.ts"}
STAGES = 3
# Half of the workflows go on before `afdg cluster upgrade`, and half after it. The values are their long
# timers, in minutes.
TIMER_MINUTES = {"before": 10, "after": 50}
TALLY = "python.v1.Tally/list"
# The topic whose tombstone has been removed, and the one that keeps its tombstone for an hour.
EXPIRED, KEPT = "expired", "kept"
BALANCES = {f"bank.v1.Account/{number}": number for number in range(1, 41)}


def fixture(name: str) -> Archive:
    return Archive(ROOT / f"tests/fixtures/formats/{name}.tar.xz")


def create_grid(programs: Programs, servers: Sequence[str] = ONE_NODE, host: str = LOOPBACK) -> Grid:
    grid = Grid(programs.afdg, servers, tls=False, host=host, is_ready=serves, pause_seconds=0.1)
    grid.configure("catalog", bootstrap={"regions": 1, "replicas": len(grid.nodes), "nodes": len(grid.nodes)})
    return grid


def serves(grid: Grid) -> bool:
    return bool(grid.status().get("regions_with_leader")) and grid.run("agent", "list")


def add_workers(grid: Grid, files: Sequence[str], python: Path, modules: Path) -> None:
    """Lets the node run these files with these SDKs. Relative paths keep the folder out of the data."""
    for file in files:
        shutil.copy(Path(__file__).with_name(file), grid.folder)
    (grid.folder / "node_modules").symlink_to(modules)
    (grid.folder / "package.json").write_text('{"type": "module"}\n')
    grid.commands["node-1"][:0] = ["env", f"PATH={path_with(python)}"]
    grid.commands["node-1"] += ["--workers=1", *(f"--worker={file}" for file in files)]


def path_with(python: Path) -> str:
    return f"{python.parent}:{os.environ['PATH']}"


def orders(when: str) -> dict[str, int]:
    """Returns agents, with the stage at whose gate each one waits."""
    pairs = itertools.product(WORKERS, range(STAGES))
    return {f"{language}.v1.Order/{language}-{stage}-{when}": stage for language, stage in pairs}


def actions_file(order: str) -> str:
    """Returns the file to which the order's actions append their results."""
    return f"{order.partition('/')[2]}.actions"


def open_gates(grid: Grid, order: str, stages: range) -> None:
    for stage in stages:
        tell(grid, "call", order, "Open", stage=stage)


def timers(when: str) -> list[str]:
    """Returns the agents that wait for parallel timers. Those of the type `Holding` have a recorded turn."""
    pairs = itertools.product(WORKERS, ["Holding", "Releasing"])
    return [f"{language}.v1.{kind}/{kind}-{when}" for language, kind in pairs]


def tally_of(grid: Grid, agent: str) -> str:
    tally = f"{agent.partition('.')[0]}.v1.Tally/{agent.partition('/')[2]}"
    return str(tell(grid, "call", tally, "Read")["value"])


def record_workflows(programs: Programs, commit: str) -> dict[str, bytes]:
    with grid_with_workers(programs, commit, list(WORKERS.values())) as grid:
        for when, minutes in TIMER_MINUTES.items():
            for order, stage in orders(when).items():
                start_order(grid, order, stage)
            for agent in timers(when):
                tell(grid, "send", agent, "Run", "--idempotency-key=run", milliseconds=minutes * 60_000)
                grid.wait("the short timers have ended", lambda agent=agent: tally_of(grid, agent))
        waiting = sum(len(orders(when)) + len(timers(when)) for when in TIMER_MINUTES)
        grid.lines("message", "list", until=lambda messages: sum(map(waits_long, messages)) == waiting)
        return kill_and_read(grid, "proto/**/*", "*.actions")


def grid_with_workers(programs: Programs, commit: str, files: list[str]) -> Grid:
    grid = create_grid(programs, host=HOST)
    python, modules = sdks.earlier_sdks(commit)
    add_workers(grid, files, python, modules)
    run(grid.afdg, "proto", *files, cwd=grid.folder, env=os.environ | {"PATH": path_with(python)})
    return grid


def start_order(grid: Grid, order: str, stage: int) -> None:
    grid.repeat("send", order, "Run", json.dumps({"log": actions_file(order)}), "--idempotency-key=run")
    open_gates(grid, order, range(stage))
    grid.answer("call", order, "Count", until=lambda count: int(count["value"]) == stage + 1)


def waits_long(message: dict[str, int]) -> bool:
    return (message["due_ms"] or 0) - message["since_ms"] > 60_000


def record_cursor(programs: Programs, commit: str) -> dict[str, bytes]:
    """The file `cursor` has the position of a client that has read the first of two items."""
    with grid_with_workers(programs, commit, [WORKERS["python"]]) as grid:
        for text in ["first", "second"]:
            grid.repeat("call", TALLY, "Add", json.dumps({"text": text}), f"--idempotency-key={text}")
        client = grid.spawn("client", grid.command("call", TALLY, "Watch"), stdout=subprocess.PIPE)
        cursor = json.loads(client.stdout.readline())["cursor"]
        return kill_and_read(grid, "proto/**/*") | {"cursor": cursor.encode()}


def record_compaction(programs: Programs, _: str) -> dict[str, bytes]:
    records = [["--key=gone", "x"], ["--key=a", "old"], ["--tombstone", "gone"], ["--key=a", "new"]]
    with create_grid(programs, host=HOST) as grid:
        for topic, retention, left in [(EXPIRED, "1s", 1), (KEPT, "1h", 2)]:
            options = ["--compact-after=1s", "--compact-within=1s", f"--retain-tombstones={retention}"]
            grid.repeat("topic", "create", topic, "--partitions=1", "--compact", *options, REASON)
            for record in records:
                grid.output("topic", "publish", topic, *record)
            grid.lines("topic", "read", topic, until=lambda read, left=left: len(read) == left)
        return kill_and_read(grid)


def record_shift(programs: Programs, _: str) -> dict[str, bytes]:
    """The catalog's log has a whole split, and the start of a shift whose target has adopted the slots."""

    def count(text: str, *servers: str) -> int:
        return sum(grid.log(server).count(text) for server in servers)

    with create_grid(programs, SERVERS, HOST) as grid:
        for account, cents in BALANCES.items():
            tell(grid, "call", account, "Deposit", "--idempotency-key=deposit", cents=cents)
        grid.repeat("region", "split", "1", "--wait", REASON)
        ended = count("ShiftEnded", "catalog")
        grid.output("region", "split", "1", REASON)
        grid.wait("a shift begins", lambda: count("ShiftStarted", "catalog") > ended, pause_seconds=0.001)
        grid.running["catalog"].send_signal(signal.SIGSTOP)
        grid.wait("the slots are shifted", lambda: count("slots have been shifted", *NODES) > ended)
        assert count("ShiftEnded", "catalog") == ended, "the catalog was stopped too late; record again"
        return kill_and_read(grid)


def kill_and_read(grid: Grid, *patterns: str) -> dict[str, bytes]:
    grid.kill(*grid.running)
    return read_data_folders(grid) | read_files(grid.folder, patterns)


# The commit and the recorder of each fixture. A name begins with the format version.
RECORDINGS = {
    "12-compaction": ("141487df", record_compaction),
    "12-cursor": ("141487df", record_cursor),
    "12-rounds": ("141487df", record_workflows),
    "12-shift": ("141487df", record_shift),
    "17-timers": ("ecf7a417", record_workflows),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("name", choices=RECORDINGS)
    parser.add_argument("--afdg", help="the program of the fixture's commit")
    arguments = parser.parse_args()
    commit, record = RECORDINGS[arguments.name]
    afdg = binary_of(arguments.afdg or commit)
    with tempfile.TemporaryDirectory() as folder:
        fixture(arguments.name).write(record(Programs(afdg, afdg, Path(folder)), commit))


if __name__ == "__main__":
    main()
