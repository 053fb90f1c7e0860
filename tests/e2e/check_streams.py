#!/usr/bin/env python3
"""Checks subscriptions, indexes and SQL with the agents of examples/retail, on grids of separate processes.

The parts share a grid with default settings, and run in the order below.
"""

import os
import sys
import tempfile
import time
from collections.abc import Callable

from check_upgrade import binary_of, imitate_earlier
from streams import dead_letters, debezium, large_query, purchases, upgrade
from streams.grid import RetailGrid
from support import cdnow, tools
from support.grid import argument_parser

PARTS = {
    "purchases": purchases,
    "dead-letters": dead_letters,
    "debezium": debezium,
    "large-query": large_query,
    "upgrade": upgrade,
}
SHORT_PARTS = ["purchases", "dead-letters"]
# The full forms of these parts read the purchases of CDNOW.
WITH_CDNOW = ["purchases", "upgrade"]


def main() -> None:
    parser = argument_parser(__doc__)
    parser.epilog = "parts:\n" + "\n".join(f"  {name:14}{part.__doc__}" for name, part in PARTS.items())
    parser.add_argument("--full", action="store_true", help="use CDNOW, large sizes and more faults")
    parser.add_argument(
        "--earlier",
        type=binary_of,
        help="for upgrade: a commit, or a binary; by default, --afdg imitates one",
    )
    parser.add_argument(
        "parts", nargs="*", metavar="PART", help=f"default: {' and '.join(SHORT_PARTS)}, or all with --full"
    )
    arguments = parser.parse_intermixed_args()
    for unknown in set(arguments.parts) - PARTS.keys():
        parser.error(f"there is no part '{unknown}'; choose from {', '.join(PARTS)}")
    afdg, full = arguments.afdg, arguments.full
    names = [name for name in PARTS if name in (arguments.parts or (PARTS if full else SHORT_PARTS))]
    for name in [name for name in names if name in WITH_CDNOW and full and not cdnow.is_given()]:
        print(f"streams: {name}: SKIPPED, because {cdnow.MISSING}", file=sys.stderr)
        names.remove(name)

    os.environ["PATH"] += f":{tools.duckdb().parent}"
    if sharing := [name for name in names if name != "upgrade"]:
        with RetailGrid(afdg) as grid:
            grid.wait_for_declarations()
            for name in sharing:
                run_part(name, PARTS[name].check, grid, full)
            grid.check_logs()
    if "upgrade" in names:
        with tempfile.TemporaryDirectory() as folder:
            run_part("upgrade", upgrade.check, afdg, arguments.earlier or imitate_earlier(afdg, folder), full)


def run_part(name: str, check: Callable[..., str], *arguments: object) -> None:
    began = time.monotonic()
    result = check(*arguments)
    print(f"streams: {name}: {result}: {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
