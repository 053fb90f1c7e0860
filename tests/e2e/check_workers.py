#!/usr/bin/env python3
"""Checks agents in Python and TypeScript, on grids of separate processes and with stock gRPC clients.

Each part has its own grid.
"""

import os
import resource
import sys
import time

from support import cdnow, processes, sdks
from support.grid import argument_parser
from workers import deployment, isolation, operations, purchases, reload, transfers

PARTS = {
    "purchases": purchases,
    "transfers": transfers,
    "isolation": isolation,
    "deployment": deployment,
    "operations": operations,
    "reload": reload,
}


def main() -> None:
    parser = argument_parser(__doc__)
    parser.epilog = "parts:\n" + "\n".join(f"  {name:12}{part.__doc__}" for name, part in PARTS.items())
    parser.add_argument("--full", action="store_true", help="use CDNOW, 10 minutes of chaos and more faults")
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    arguments = parser.parse_intermixed_args()
    for unknown in set(arguments.parts) - PARTS.keys():
        parser.error(f"there is no part '{unknown}'; choose from {', '.join(PARTS)}")

    os.environ["AFDG_PYTHON"] = str(sdks.python_sdk())
    # Some handlers crash their workers.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    for name in arguments.parts or PARTS:
        if name == "purchases" and arguments.full and not cdnow.is_given():
            print(f"workers: {name}: SKIPPED, because {cdnow.MISSING}", file=sys.stderr)
            continue
        began = time.monotonic()
        with processes.no_survivors():
            result = PARTS[name].check(arguments.afdg, arguments.full)
        print(f"workers: {name}: {result}: {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
