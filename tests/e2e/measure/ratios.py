"""Runs the benchmarks of `afdg bench` that compare a feature with plain calls in one run.

The exit code is 1 if a ratio is below its floor. Use an optimized program.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from support.programs import argument_parser

# The options of each benchmark, and the floor of each ratio. A floor is about half of the figure in
# docs/results.md. That of the search is a tenth, because the time with an index is mostly latency.
BENCHMARKS = {
    "subscriptions": ("--subscriptions --processes --seconds=3", {"delivery_ratio": 0.35}),
    "indexes": ("--indexes --processes --seconds=3", {"update_ratio": 0.45, "find_speedup": 180}),
    "json-updates": ("--http --workload=update --seconds=1", {"http1_ratio": 0.5, "http2_ratio": 0.5}),
    "json-reads": ("--http --workload=read --seconds=1", {"http1_ratio": 0.5, "http2_ratio": 0.5}),
}


def bench(afdg: Path, *options: str) -> dict[str, Any]:
    """Returns the figures of a benchmark. It fails after a failed call, a wrong count or a wrong search."""
    command = [str(afdg), "bench", *options, "--output=json"]
    figures: dict[str, Any] = json.loads(subprocess.check_output(command, stdin=subprocess.DEVNULL))
    return figures


def reaches_floors(afdg: Path, name: str) -> bool:
    options, floors = BENCHMARKS[name]
    figures = bench(afdg, *options.split())
    is_enough = {ratio: figures[ratio] >= floor for ratio, floor in floors.items()}
    for ratio, floor in floors.items():
        verdict = "ok" if is_enough[ratio] else "TOO LOW"
        print(f"{name}: {ratio} is {figures[ratio]:.2f}, and its floor {floor}: {verdict}")
    return all(is_enough.values())


def main(words: list[str] | None = None) -> int:
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=BENCHMARKS, help="default: all")
    arguments = parser.parse_args(words)
    names = [arguments.only] if arguments.only else BENCHMARKS
    results = [reaches_floors(arguments.afdg, name) for name in names]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
