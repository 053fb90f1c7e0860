"""Counts the work of one call in the extension, a region's leader and a follower.

See docs/internals/benchmarking.md.
"""

import itertools
import json
import sys
from pathlib import Path

from measure.counts.callgrind import COUNTS
from measure.counts.growth import find_growth
from measure.counts.loads import LOADS
from measure.counts.lockstep import may_forbid_preemption
from measure.counts.runs import Results, count_in_lockstep, count_switches
from support import tools
from support.programs import argument_parser


def measure(afdg: Path, names: list[str], keep: Path | None) -> Results:
    results = Results()
    for counter_type, group in itertools.groupby(names, lambda name: LOADS[name].counter_type):
        of_type = list(group)
        results |= count_in_lockstep(afdg, counter_type, of_type, keep)
        for name, roles in count_switches(afdg, counter_type, of_type).items():
            for role, counts in roles.items():
                results[name][role] |= counts
    return results


def print_tables(results: Results) -> None:
    for name, roles in results.items():
        print(f"\n{name:<18}" + "".join(f"{role:>14}" for role in roles))
        for count in roles["extension"]:
            print(f"{count:<18}" + "".join(f"{counts[count]:>14,.2f}" for counts in roles.values()))


def compare(baseline: Results, results: Results) -> None:
    """Exits if a count has grown, and says what it can't compare."""
    if missing := [name for name in results if name not in baseline]:
        print(f"warning: the baseline lacks these loads: {', '.join(missing)}", file=sys.stderr)
    if is_preempted := not may_forbid_preemption():
        print("warning: without root, only instructions and allocations are compared", file=sys.stderr)
    if grown := find_growth(baseline, results, is_preempted):
        sys.exit("\n".join(["error: these counts have grown:", *grown]))


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--load", action="append", choices=LOADS, help="can be repeated (default: all)")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep callgrind's profiles there")
    parser.add_argument("--record", type=Path, metavar="FILE", help="write the counts there")
    parser.add_argument("--baseline", type=Path, metavar="FILE", help="fail if a recorded count has grown")
    arguments = parser.parse_args()
    baseline = json.loads(arguments.baseline.read_text()) if arguments.baseline else {}
    if arguments.keep:
        arguments.keep.mkdir(parents=True, exist_ok=True)
    tools.valgrind()
    names = [name for name in LOADS if name in (arguments.load or LOADS)]
    results = measure(arguments.afdg, names, arguments.keep)
    print_tables(results)
    for count in COUNTS:
        if not any(counts[count] for roles in results.values() for counts in roles.values()):
            sys.exit(f"error: no {count} were counted: has the compiler renamed their functions?")
    if arguments.record:
        arguments.record.write_text(json.dumps(results, indent=2) + "\n")
    if arguments.baseline:
        compare(baseline, results)


if __name__ == "__main__":
    main()
