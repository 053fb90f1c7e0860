#!/usr/bin/env python3
"""Checks the HTTP port and streams with stock clients and examples/tickets, on grids of separate processes.

The parts run in the order below. Those that need no special grid share one.
"""

import time

from support.grid import argument_parser
from web import access, faults, openapi, origins, slow_client, with_curl, with_grpcio, with_node
from web.grid import WebGrid

PARTS = {
    "curl": with_curl,
    "node": with_node,
    "grpcio": with_grpcio,
    "origins": origins,
    "slow-client": slow_client,
    "openapi": openapi,
    "access": access,
    "faults": faults,
}
SPECIAL_GRIDS = {"access": access.create_grid, "faults": faults.create_grid}


def main() -> None:
    parser = argument_parser(__doc__)
    parser.epilog = "parts:\n" + "\n".join(f"  {name:13}{part.__doc__}" for name, part in PARTS.items())
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    arguments = parser.parse_intermixed_args()
    for unknown in set(arguments.parts) - PARTS.keys():
        parser.error(f"there is no part '{unknown}'; choose from {', '.join(PARTS)}")
    names = [name for name in PARTS if name in (arguments.parts or PARTS)]
    if sharing := [name for name in names if name not in SPECIAL_GRIDS]:
        run_parts(WebGrid(arguments.afdg), sharing)
    for name in [name for name in names if name in SPECIAL_GRIDS]:
        run_parts(SPECIAL_GRIDS[name](arguments.afdg), [name])


def run_parts(grid: WebGrid, names: list[str]) -> None:
    with grid:
        grid.wait_for_newest_format()
        for name in names:
            began = time.monotonic()
            PARTS[name].check(grid)
            print(f"web: {name}: {time.monotonic() - began:.1f} s", flush=True)
        grid.check_logs()


if __name__ == "__main__":
    main()
