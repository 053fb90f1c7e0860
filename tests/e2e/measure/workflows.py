"""Measures workflows in TypeScript on a cluster with default settings. See docs/results.md.

rate    bookings per second, in alternation with three nodes of Restate
steps   the time of a long workflow, relative to one with a tenth of the steps
chunks  the delay from an action's chunk to a client's server-sent event
idle    the CPU time and the memory of nodes with many waiting workflows
"""

import argparse
import contextlib
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import psutil

from measure.compare_speed import SERVERS, has_preferred_leaders, positive
from measure.restate import restate_cluster
from support import sdks
from support.grid import Grid
from support.programs import argument_parser

PROGRAMS = Path(__file__).with_name("programs")
TYPE = "bench.v1.Booking"
MIB = 1024 * 1024


@contextlib.contextmanager
def default_grid(afdg: Path) -> Iterator[Grid]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        program = shutil.copy(PROGRAMS / "booking.ts", folder)
        (folder / "node_modules").symlink_to(sdks.node_sdk())
        (folder / "package.json").write_text('{"type": "module"}')
        subprocess.run([afdg, "proto", program], check=True, capture_output=True)
        flags = [f"--worker={program}"]
        grid = Grid(
            afdg, SERVERS, tls=False, http_origins=["*"], node_flags=flags, is_ready=has_preferred_leaders
        )
        grid.configure(*grid.of_role("catalog"), bootstrap=None)
        with grid:
            grid.repeat("type", "describe", TYPE)
            yield grid


def run_client(job: str, target: Grid | Sequence[str], **options: int) -> Any:
    """`target` is a grid, or the addresses of Restate."""
    is_grid = isinstance(target, Grid)
    addresses = [target.http["extension"]] if isinstance(target, Grid) else target
    argument = {"job": job, "system": "afdg" if is_grid else "restate", "addresses": addresses, **options}
    return json.loads(subprocess.check_output(["node", PROGRAMS / "client.mjs", json.dumps(argument)]))


def measure_rate(arguments: argparse.Namespace) -> dict[str, float]:
    systems = {
        "AFDG": lambda: default_grid(arguments.afdg),
        "Restate": lambda: restate_cluster(PROGRAMS / "restate.mjs"),
    }
    rates: dict[str, list[float]] = {name: [] for name in systems}
    for number in range(arguments.rounds):
        # The order changes, because the speed of a machine drifts.
        for name in sorted(systems, reverse=number % 2 == 1):
            with systems[name]() as target:
                rates[name].append(
                    run_client("book", target, inFlight=arguments.in_flight, seconds=arguments.seconds)
                )
            print(f"round {number + 1}, {name}: {rates[name][-1]:.0f} per second", file=sys.stderr)
    own, other = map(statistics.median, rates.values())
    return {"bookings/s": own, "bookings/s of Restate": other, "ratio to Restate": own / other}


def measure_steps(arguments: argparse.Namespace) -> dict[str, float]:
    counts = [arguments.steps // 10, arguments.steps]
    with default_grid(arguments.afdg) as grid:
        rounds = [
            [run_client("loop", grid, count=count) for count in counts] for _ in range(arguments.rounds)
        ]
    short, long = map(statistics.median, zip(*rounds, strict=True))
    return {
        f"s for {counts[0]:,} steps": short,
        f"s for {counts[1]:,} steps": long,
        "ratio of the times": long / short,
    }


def measure_chunks(arguments: argparse.Namespace) -> dict[str, float]:
    with default_grid(arguments.afdg) as grid:
        delays = run_client("watch", grid, count=min(50 * arguments.seconds, 1_000))
    return {"median ms of a chunk": statistics.median(delays), "longest ms of a chunk": max(delays)}


def measure_idle(arguments: argparse.Namespace) -> dict[str, float]:
    """Returns the largest figures of any node. The CPU time includes that of its workers."""
    with default_grid(arguments.afdg) as grid:
        first = run_client("start", grid, inFlight=arguments.in_flight, count=arguments.waiting)
        listing = ["message", "list", f"--type={TYPE}", "--state=waiting", f"--limit={arguments.waiting}"]
        grid.lines(*listing, until=lambda messages: len(messages) == arguments.waiting)
        time.sleep(arguments.seconds)
        nodes = [psutil.Process(grid.running[node].pid) for node in grid.nodes]
        before = list(map(cpu_seconds, nodes))
        time.sleep(3 * arguments.seconds)
        used = max(cpu_seconds(node) - earlier for node, earlier in zip(nodes, before, strict=True))
        figures = {
            "% of a core": 100 * used / (3 * arguments.seconds),
            "MiB of a node": max(node.memory_info().rss for node in nodes) / MIB,
            "MiB of its workers": max(sum(one.memory_info().rss for one in node.children()) for node in nodes)
            / MIB,
        }
        grid.output("call", f"{TYPE}/{first}", "Approve", '{"value":"ann"}')
        grid.repeat(
            "message",
            "history",
            f"--agent={TYPE}/{first}",
            "--full",
            until=lambda text: "seat paid ann" in text,
        )
        return figures


def cpu_seconds(node: psutil.Process) -> float:
    return float(sum(sum(process.cpu_times()[:2]) for process in [node, *node.children()]))


MEASURES = {"rate": measure_rate, "steps": measure_steps, "chunks": measure_chunks, "idle": measure_idle}


def main(words: Sequence[str] | None = None) -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=MEASURES, action="append")
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--seconds", type=positive, default=10, help="of each run, after 5 s of warm-up")
    parser.add_argument("--in-flight", type=positive, default=64)
    parser.add_argument("--steps", type=positive, default=5_000, help="of the long workflow")
    parser.add_argument("--waiting", type=positive, default=100_000, help="number of idle workflows")
    arguments = parser.parse_args(words)
    for name in arguments.only or MEASURES:
        for row, figure in MEASURES[name](arguments).items():
            print(f"{row:30}{figure:10,.2f}", flush=True)


if __name__ == "__main__":
    main()
