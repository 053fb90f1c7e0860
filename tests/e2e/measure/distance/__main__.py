"""Compares a cluster with default settings with etcd, when the nodes of each are far apart.

Each region node or etcd member has its own network namespace. Packets between them are delayed. The client,
the extension and the catalog reach them without a delay. Otherwise like `measure.compare_speed`. Needs root.
"""

import argparse
import sys

from measure import compare_speed
from measure.distance.network import HOSTS, OWN_HOST, distant_hosts, leave_machine_network
from support.grid import NODES, Grid
from support.ports import free_address
from support.programs import argument_parser
from support.waiting import wait_until

ROWS = {row: load for row, load in compare_speed.RATES.items() if load[0] != "fanout"}


def measure_grid(arguments: argparse.Namespace, prefixes: list[list[str]]) -> dict[str, float]:
    grid = Grid(arguments.afdg, compare_speed.SERVERS, tls=False, host=OWN_HOST)
    grid.configure(*grid.of_role("catalog"), bootstrap={"admins": ["*"]})
    grid.configure(*compare_speed.SERVERS, plaintext=True)
    for node, host, prefix in zip(NODES, HOSTS, prefixes, strict=True):
        grid.configure(node, listen=free_address(host))
        grid.commands[node][:0] = prefix
    with grid:
        wait_until("the leaders are balanced", lambda: compare_speed.has_preferred_leaders(grid))
        runs = compare_speed.measure_runs(arguments, ROWS, "--endpoint", grid.listen["extension"])
        return compare_speed.rates_of(runs)


def measure_etcd(arguments: argparse.Namespace, prefixes: list[list[str]]) -> dict[str, float]:
    with compare_speed.etcd_cluster(arguments.etcd, HOSTS, prefixes) as leader:
        runs = compare_speed.measure_runs(arguments, ROWS, "--etcd", "--endpoint", leader)
        return compare_speed.rates_of(runs)


def main() -> None:
    parser, positive = argument_parser(__doc__), compare_speed.positive
    parser.add_argument("--etcd", type=compare_speed.program, required=True, help="path of the program etcd")
    parser.add_argument("--delay-us", type=positive, default=1_000, help="in each direction")
    parser.add_argument("--rounds", type=positive, default=5)
    parser.add_argument("--seconds", type=positive, default=2, help="of each run, after 1 s of warm-up")
    parser.add_argument("--agents", type=positive, default=10_000, help="number of counters, or keys")
    arguments = parser.parse_args()
    systems = [("afdg", measure_grid), ("etcd", measure_etcd)]
    results: dict[str, list[dict[str, float]]] = {name: [] for name, _ in systems}
    leave_machine_network()
    with distant_hosts(arguments.delay_us) as prefixes:
        for number in range(arguments.rounds):
            # The order changes, because the speed of a machine drifts.
            for name, measure in systems[:: -1 if number % 2 else 1]:
                results[name].append(measure(arguments, prefixes))
                figures = "".join(f"{figure:9,.0f}" for figure in results[name][-1].values())
                print(f"round {number + 1}, {name:6}{figures}", file=sys.stderr)
    compare_speed.print_table(results)


if __name__ == "__main__":
    main()
