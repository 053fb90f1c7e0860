"""Handlers that exit, loop, leak or throw harm no other call, and no worker outlives its node."""

import json
from http import HTTPStatus
from pathlib import Path

from support import forms
from support.grid import NODES, REASON
from support.servers import QuietHandler, serve
from workers import pitfalls, supervision
from workers.client import Client, Load, in_parallel
from workers.grid import ask_console, check_nothing_is_left, create_grid, metric, some_leader
from workers.project import LANGUAGES, PROGRAMS, Project
from workers.rogues import PANICKED, Rogue, expect

FILES = ["rogue.py", "rogue.ts", "libraries.py"]
MEMORY_MIB = 1_024
# A looping handler is found only after the first setting, so only the full form has the defaults.
SMALL_HANG_MS, SMALL_MEMORY_MIB = 3_000, 256
EXITS = 'afdg_worker_ends_total{cause="exit"'
SAMPLE = {"weight": 3.0, "reading": 10.0}


@forms.short_in_release
def test_bad_handlers_harm_no_other_call(afdg: Path, full: bool, scratch: Path) -> None:
    project = Project(afdg, scratch / "project", *FILES)
    flags = [] if full else [f"--worker-hang-ms={SMALL_HANG_MS}", f"--worker-memory-mib={SMALL_MEMORY_MIB}"]
    # With one region, the same node runs all turns.
    with create_grid(project, flags, regions=1) as grid:
        client = Client(grid.listen["extension"], project)
        rogues = [Rogue(grid, project, language) for language in LANGUAGES]

        def count(lane: int, number: int) -> None:
            counter = f"{rogues[lane % len(rogues)].language}.v1.Counter/{lane}"
            assert (found := client.call(counter, "Add").value) == number, f"{counter} has {found}"

        def misbehave(rogue: Rogue) -> None:
            limit_mib = MEMORY_MIB if full else SMALL_MEMORY_MIB
            supervision.check_lost_workers(rogue, full, limit_mib)
            supervision.check_leak(rogue, limit_mib)

        bystanders = Load(2 * len(rogues), count, pause_seconds=0.1)
        with bystanders.running():
            check_libraries(client, rogues[-1])
            in_parallel(check_trace, rogues)
            in_parallel(pitfalls.check, rogues)
            in_parallel(check_backlog, rogues)
            assert metric(grid, some_leader(grid), EXITS) == 0, "a pitfall has ended a worker"
            in_parallel(misbehave, rogues)
        check_nothing_is_left(grid)
        supervision.check_no_process_is_left(grid)
        supervision.check_environment(grid)
        supervision.check_killed_node(grid, rogues)
        supervision.check_failed_starts(grid, project)
    print(f"{sum(bystanders.counts):,} other calls, no failure, the slowest {max(bystanders.longest):.1f} s")


def check_libraries(client: Client, typescript: Rogue) -> None:
    class Handler(QuietHandler):
        def do_GET(self) -> None:
            self.send_response(HTTPStatus.OK)
            self.end_headers()
            self.wfile.write(json.dumps(SAMPLE).encode())

    sensor = "python.v1.Sensor/one"
    with serve(Handler) as url:
        assert json.loads(typescript.do("download", "action", url)) == SAMPLE
        for count in [2, 4]:
            summary = client.call(sensor, "Measure", url=url, samples=[{"weight": 1, "reading": 2}])
            assert (summary.count, summary.mean) == (count, 8), summary
        invalid = client.failure(sensor, "Measure", url=url, samples=[{"weight": -1, "reading": 2}])
    expect(invalid, "REQUEST_MALFORMED", "weight")


def check_backlog(rogue: Rogue) -> None:
    """Each handler needs a small part of its time limit, but all of them together need much more."""
    limit = ["type", "limit", f"{rogue.language}.v1.Rogue"]
    rogue.grid.output(*limit, "turn_ms_max=1500", REASON)
    assert set(in_parallel(lambda _: rogue.do("block-ms", argument=50), range(120))) == {"done"}
    rogue.grid.output(*limit, "turn_ms_max=60000", REASON)


def check_trace(rogue: Rogue) -> None:
    """The operator sees the line of the author's source file that has thrown."""
    grid, agent, text = rogue.grid, rogue.agent(), f"out of stock in {rogue.language}"
    file = f"rogue{LANGUAGES[rogue.language]}"
    lines = (PROGRAMS / file).read_text().splitlines()
    [number] = [number for number, line in enumerate(lines, 1) if line.rstrip(";").endswith("Error(text)")]
    rogue.client.call(agent, "Do", {"afdg-mode": "send"}, act="throw", place="handler", argument=text)

    [letter] = grid.lines("dead-letter", "list", "--agent", agent, until=lambda letters: letters)
    assert letter["reason"] == PANICKED, letter
    [shown] = ask_console(grid, "DeadLetters/ListDeadLetters", filter={"agent": agent})["letters"]
    reports = {
        "the log": "".join(grid.log(node) for node in NODES),
        "the dead letter": grid.output("dead-letter", "show", letter["name"]),
        "the console": str(shown),
    }
    for where, report in reports.items():
        has_line = f"{file}:{number}" in report or f'{file}", line {number}' in report
        assert text in report and has_line, f"{where} lacks line {number} of {file}: {report[-2_000:]}"
    assert "asyncio" not in letter["error"] and "node_modules" not in letter["error"], letter
    grid.output("dead-letter", "drop", letter["name"], REASON)
