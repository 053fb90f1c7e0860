#!/usr/bin/env python3
"""Changes the number of regions under stock gRPC and Kafka clients that don't retry.

No call may fail, all balances must be exact, and all records must arrive once and in order.
"""

from check_upgrade import binary_of
from shifts import churn, merging, scaling
from support.grid import argument_parser


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--agents", type=int, default=1_000, help="number of accounts; at least 100")
    parts = parser.add_subparsers(dest="part", required=True)
    nodes = parts.add_parser("scaling", help=scaling.__doc__)
    nodes.add_argument("--wait-seconds-max", type=float, help="limit on the duration of every call")
    nodes.add_argument("--memory-mib-max", type=int, help="limit on the peak memory of every region node")
    merge = parts.add_parser("merging", help=merging.__doc__)
    merge.add_argument("--earlier", required=True, type=binary_of, help="a commit, or a binary")
    merge.add_argument("--runs", type=int, default=5, help="measurements of each cluster")
    merge.add_argument("--ratio-min", type=float, default=0.9, help="of the rate of a new cluster")
    parts.add_parser("churn", help=churn.__doc__)
    arguments = parser.parse_args()
    if arguments.agents < 100:
        parser.error("--agents must be at least 100")
    if arguments.part == "scaling":
        scaling.check(arguments.afdg, arguments.agents, arguments.wait_seconds_max, arguments.memory_mib_max)
    elif arguments.part == "churn":
        churn.check(arguments.afdg, arguments.agents)
    else:
        merging.check(
            arguments.afdg, arguments.earlier, arguments.agents, arguments.runs, arguments.ratio_min
        )


if __name__ == "__main__":
    main()
