"""Measures what TLS, access rules and traces add to the cost of a unary update.

Starts one grid for each configuration, and runs `afdg bench` on them in turn. Divides each result by that of
the plaintext grid in the same round, and prints the median and the quartiles of these ratios.
"""

import contextlib
import json
import random
import statistics

from support.collector import Collector, send_traces
from support.grid import Grid
from support.programs import argument_parser

BENCH = ["bench", "--workload=update", "--transport=unary", "--in-flight=64", "--agents=1000", "--seconds=2"]


def configurations(arguments, collector):
    def traced(ratio):
        grid = Grid(arguments.afdg, tls=False)
        send_traces(grid, collector, ratio)
        return grid

    yield "plaintext", Grid(arguments.afdg, tls=False)
    yield "TLS", Grid(arguments.afdg)
    yield "TLS, 100 rules", Grid(arguments.afdg)
    for percent in [0, 1, 100]:
        yield f"{percent} % traced", traced(percent / 100)
    if arguments.other:
        yield "other binary", Grid(arguments.other, tls=False)


def add_rules(grid):
    """Adds 100 rules. The one for the measuring client is the last."""
    tenants = [[f"cert:tenant-{number}", "call", f"counter.v1.Counter/{number}-*"] for number in range(99)]
    # It replaces the first rule, and so has to differ from it.
    for rule in [*tenants, ["cert:admin*", "admin"]]:
        grid.output("rule", "add", *rule, "--reason=measurement")
    grid.output("rule", "remove", "1", "--reason=measurement")


def measure(grid):
    servers = [f"--server-pid={server.pid}" for server in grid.running.values()]
    return json.loads(grid.output(*BENCH, *servers, "--output=json"))


def summary(rounds, name, figure):
    low, median, high = statistics.quantiles(
        runs[name][figure] / runs["plaintext"][figure] for runs in rounds
    )
    return f"{median:.2f} ({low:.2f} to {high:.2f})"


def main():
    parser = argument_parser(__doc__)
    parser.add_argument("--other", help="absolute path of another binary to compare, in plaintext")
    parser.add_argument("--rounds", type=int, default=11)
    arguments = parser.parse_args()
    with Collector() as collector, contextlib.ExitStack() as stack:
        grids = {name: stack.enter_context(grid) for name, grid in configurations(arguments, collector)}
        add_rules(grids["TLS, 100 rules"])
        rounds = []
        for _ in range(arguments.rounds):
            rounds.append({name: measure(grids[name]) for name in random.sample(list(grids), len(grids))})
            collector.requests.clear()
    print(f"{'':16}{'CPU time of servers':22}calls/s")
    for name in grids:
        cpu, rate = (summary(rounds, name, figure) for figure in ["server_cpu_us_per_op", "rate_per_s"])
        print(f"{name:16}{cpu:22}{rate}")


if __name__ == "__main__":
    main()
