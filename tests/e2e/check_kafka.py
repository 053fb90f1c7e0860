"""Checks topics with unmodified Kafka software, on grids of separate processes. test_kafka.py runs it."""

import signal
import sys
import time
import traceback

from kafka_checks import (
    admin,
    catch_up,
    compaction,
    connect,
    deposits,
    failover,
    groups,
    hostile,
    known_faults,
    limits,
    node,
    offsets,
    protocol,
    recreated,
    refusals,
    report,
    restored_tables,
    security,
    seek,
)
from kafka_checks.grid import KafkaGrid
from support.grid import argument_parser

PARTS = {
    "protocol": protocol.check,
    "hostile": hostile.check,
    "security": security.check,
    "admin": admin.check,
    "seek": seek.check,
    "groups": groups.check,
    "offsets": offsets.check,
    "node": node.check,
    "recreated": recreated.check,
    "compaction": compaction.check,
    "brokers": failover.check_brokers,
    "full-topic": limits.check_full_topic,
    "refusals": refusals.check,
    "fair-fetch": limits.check_fair_fetch,
    "known-faults": known_faults.check,
    "stalled": limits.check_stalled_consumers,
    "connect": connect.check,
    "report": report.check,
    "leaders": failover.check_leaders,
    "extensions": failover.check_extensions,
    "deposits": deposits.check,
    "catch-up": catch_up.check,
    "overwrites": compaction.check_overwrites,
    "tables": restored_tables.check,
}
# These parts have no short form.
FULL_ONLY = {"overwrites", "tables"}
SHORT_PARTS = [name for name in PARTS if name not in FULL_ONLY]
# Time limits of a part. They end clients that would retry forever.
SHORT_SECONDS_MAX, FULL_SECONDS_MAX = 400, 3_000


def parse_arguments():
    parser = argument_parser(__doc__)
    parser.epilog = "parts:\n" + "\n".join(f"  {name:13}{part.__doc__}" for name, part in PARTS.items())
    parser.add_argument("--full", action="store_true", help="use large sizes, and the Java client 4")
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    arguments = parser.parse_intermixed_args()
    for unknown in set(arguments.parts) - PARTS.keys():
        parser.error(f"there is no part '{unknown}'; choose from {', '.join(PARTS)}")
    for part in [] if arguments.full else FULL_ONLY.intersection(arguments.parts):
        parser.error(f"the part '{part}' needs --full")
    return arguments


def time_out(*_):
    raise AssertionError("the part has reached its time limit")


def run_part(grid, name):
    began = time.monotonic()
    signal.alarm(FULL_SECONDS_MAX if grid.full else SHORT_SECONDS_MAX)
    try:
        result = PARTS[name](grid)
        grid.end_part()
    finally:
        signal.alarm(0)
    print(f"kafka: {name}: {result}: {time.monotonic() - began:.0f} s", flush=True)


def main():
    arguments = parse_arguments()
    signal.signal(signal.SIGALRM, time_out)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by a signal"))
    waiting = list(dict.fromkeys(arguments.parts or (PARTS if arguments.full else SHORT_PARTS)))
    total, failed = len(waiting), []
    # The parts share a grid. After a failure, the remaining ones get a new grid.
    while waiting:
        name = waiting.pop(0)
        try:
            with KafkaGrid(arguments.afdg, arguments.full) as grid:
                run_part(grid, name)
                while waiting:
                    run_part(grid, name := waiting.pop(0))
        except Exception:
            print(f"{traceback.format_exc()}kafka: {name}: FAILED", flush=True)
            failed.append(name)
    print(f"kafka: {total - len(failed)} passed, {len(failed)} failed")
    sys.exit(f"failed: {', '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
