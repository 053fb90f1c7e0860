"""Compares a cluster with default settings with etcd, and with a cluster of another AFDG program.

In each round, the systems run one after the other: each starts with empty data, is measured, and stops.
The client is always `afdg bench` of --afdg, with unary calls on one connection: to the extension, or to
etcd's leader. Prints the medians of the rounds, and their ratios. See docs/results.md.
"""

import contextlib
import ctypes
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from support.agents import last_items
from support.grid import Grid
from support.ports import LOOPBACK, free_address
from support.programs import argument_parser
from support.waiting import SECONDS_MAX, wait_until

SERVERS = ["catalog-1", "catalog-2", "catalog-3", "node-1", "node-2", "node-3", "extension"]
# The workload and the calls in flight of each row.
RATES = {
    "updates/s, 1 in flight": ("update", 1),
    "updates/s, 64 in flight": ("update", 64),
    "updates/s, 256 in flight": ("update", 256),
    "reads/s, 64 in flight": ("read", 64),
    "fan-outs/s, 64 in flight": ("fanout", 64),
}
COUNTER = "counter.v1.Counter"
# What one call of each workload adds to the counters.
ADDITIONS = {"update": 1, "read": 0, "fanout": 10}
WAITING = "CPU us per record, 5 consumers"
CONSUMERS = 5
TOPIC = "compared"
# The pause is long enough for all consumers to wait again.
RECORD_EVERY_S = 0.1


def default_grid(afdg):
    """Returns a cluster that leaves the number of regions to its program."""
    grid = Grid(afdg, SERVERS, tls=False, kafka=True)
    grid.configure(*grid.of_role("catalog"), bootstrap=None)
    return grid


def has_preferred_leaders(grid):
    """Returns whether the cluster has its newest format, and each region its preferred leader."""
    status, listed = (grid.execute("status"), grid.execute("region", "list", "-ojson"))
    if status.returncode or listed.returncode or "cluster upgrade" in status.stdout:
        return False
    regions = json.loads(listed.stdout)
    return bool(regions) and all(region["leader"] == region["replicas"][0] for region in regions)


def measure_grid(afdg, arguments, rows=RATES):
    with default_grid(afdg) as grid:
        wait_until("the leaders are balanced", lambda: has_preferred_leaders(grid))
        runs = measure_runs(arguments, rows, "--endpoint", grid.listen["extension"])
        waiting = measure_consumers(grid, round(arguments.seconds / RECORD_EVERY_S))
        check_counters(last_items(grid, COUNTER, "value"), arguments.agents, runs.values())
        return rates_of(runs) | {WAITING: waiting}


def check_counters(counters, agents, runs):
    """Fails if the grid has not stored what the runs have counted. Their warm-ups add more."""
    values = [counters.get(f"bench-{number}", 0) for number in range(agents)]
    assert min(values) >= 1, "a counter was not created"
    counted = sum(run["operations"] * ADDITIONS[run["workload"]] for run in runs)
    stored = sum(values) - agents
    assert stored >= counted, f"the runs have counted {counted:,} additions, but {stored:,} are stored"


def rates_of(runs):
    return {row: run["rate_per_s"] for row, run in runs.items()}


def measure_etcd(etcd, arguments):
    rows = {row: load for row, load in RATES.items() if load[0] != "fanout"}
    with etcd_cluster(etcd) as leader:
        return rates_of(measure_runs(arguments, rows, "--etcd", "--endpoint", leader))


def measure_runs(arguments, rows, *target):
    runs = {}
    for row, (workload, in_flight) in rows.items():
        load = [f"--workload={workload}", f"--in-flight={in_flight}", f"--agents={arguments.agents}"]
        options = ["--transport=unary", f"--seconds={arguments.seconds}", "-ojson"]
        command = [arguments.afdg, "bench", *target, *load, *options, *(["--filled"] if runs else [])]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"{row}: {done.stderr}")
        runs[row] = json.loads(done.stdout)
        assert (runs[row]["workload"], runs[row]["in_flight"]) == (workload, in_flight), runs[row]
        assert runs[row]["operations"] > 0 and runs[row]["errors"] == 0, runs[row]
    return runs


def measure_consumers(grid, records):
    """Returns the servers' CPU time per record that waiting consumers add, in microseconds.

    Each consumer reads all partitions of a topic with default settings.
    """
    grid.output("topic", "create", TOPIC, "--reason=measurement")
    broker = {"bootstrap.servers": grid.broker, "broker.address.family": "v4"}
    producer, consumers = Producer(broker | {"linger.ms": 0}), []
    partitions = []

    def has_partitions():
        partitions[:] = producer.list_topics(TOPIC, SECONDS_MAX).topics[TOPIC].partitions
        return partitions

    def publish(count):
        """Returns the CPU time for publishing one of this many records, and for delivering it.

        It is the median, because other work, such as a checkpoint, can cost more than all records together.
        """
        costs = []
        for number in range(count):
            before, next_at = cpu_seconds(grid), time.monotonic() + RECORD_EVERY_S
            producer.produce(TOPIC, bytes(200), partition=partitions[number % len(partitions)])
            assert producer.flush(SECONDS_MAX) == 0, "a record is not acknowledged"
            receive(consumers, 1)
            time.sleep(max(0, next_at - time.monotonic()))
            costs.append(cpu_seconds(grid) - before)
        return statistics.median(costs)

    wait_until("the Kafka port knows the topic", has_partitions)
    publish(1)
    alone = publish(records)
    with contextlib.ExitStack() as stack:
        for _ in range(CONSUMERS):
            consumer = Consumer(broker | {"group.id": "unused", "enable.auto.commit": False})
            consumers.append(stack.enter_context(contextlib.closing(consumer)))
            consumer.assign([TopicPartition(TOPIC, index, OFFSET_BEGINNING) for index in partitions])
        receive(consumers, 1 + records)
        publish(2)
        return (publish(records) - alone) * 1e6


def receive(consumers, count):
    for consumer in consumers * count:
        record = consumer.poll(SECONDS_MAX)
        assert record is not None, "a consumer has not received a record"
        assert not record.error(), record.error()


def cpu_seconds(grid):
    """Returns the CPU time of the extension and the nodes. The times in /proc are too coarse for this."""
    seconds, clock = 0, ctypes.c_int()
    for name, server in grid.running.items():
        if not name.startswith("catalog"):
            if error := ctypes.CDLL(None).clock_getcpuclockid(server.pid, ctypes.byref(clock)):
                raise OSError(error, f"can't read the CPU time of {name}")
            seconds += time.clock_gettime(clock.value)
    return seconds


@contextlib.contextmanager
def etcd_cluster(etcd, hosts=(LOOPBACK,) * 3, prefixes=((),) * 3):
    """Runs three members with default settings, which include fsync. Yields the leader's address.

    Each member has an address in `hosts`, and the words before its command in `prefixes`.
    """
    urls = [f"http://{free_address(host)}" for host in 2 * hosts]
    clients, peers = urls[:3], urls[3:]
    cluster = ",".join(f"member-{index}={peer}" for index, peer in enumerate(peers))
    environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        log = stack.enter_context((folder / "log").open("a"))
        for index, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            command = [*prefixes[index], etcd, f"--name=member-{index}", f"--initial-cluster={cluster}"]
            command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
            command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
            member = subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log)
            stack.enter_context(member)
            stack.callback(member.kill)
        try:
            wait_until("etcd has a leader", lambda: any(map(leads, clients)))
        except TimeoutError as error:
            error.add_note((folder / "log").read_text()[-2000:])
            raise
        yield next(filter(leads, clients))


def leads(url):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with direct.open(f"{url}/metrics", timeout=5) as page:
            return "etcd_server_is_leader 1" in page.read().decode().splitlines()
    except OSError:
        return False


def print_table(results):
    """`results` has the rounds of each system, this program first."""
    own, *others = results
    columns = [own, *(column for other in others for column in [other, "ratio"])]
    print(f"{'':30}" + "".join(f"{column:>10}" for column in columns))
    for row in results[own][0]:
        medians = {
            name: statistics.median(one[row] for one in rounds)
            for name, rounds in results.items()
            if row in rounds[0]
        }
        cells = [f"{medians[own]:,.0f}"]
        for other in others:
            median = medians.get(other)
            cells += [f"{median:,.0f}", f"{medians[own] / median:.2f}"] if median else ["-", "-"]
        print(f"{row:30}" + "".join(f"{cell:>10}" for cell in cells))


def machine_ticks() -> tuple[int, int]:
    """Returns the CPU time that this machine has wanted, and the part that its host has withheld.

    Waiting for the host costs most where many processes wake each other, so it changes the ratios too.
    """
    ticks = map(int, pathlib.Path("/proc/stat").read_text().split()[1:9])
    user, nice, system, _idle, _waiting, interrupts, soft_interrupts, stolen = ticks
    return user + nice + system + interrupts + soft_interrupts + stolen, stolen


def program(text):
    path = pathlib.Path(text).resolve()
    if not (path.is_file() and os.access(path, os.X_OK)):
        raise ValueError(text)
    return path


def positive(text):
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main(words=None):
    parser = argument_parser(__doc__)
    parser.add_argument("--etcd", type=program, help="path of the program etcd")
    parser.add_argument("--other", type=program, help="path of another program afdg")
    parser.add_argument("--rounds", type=positive, default=5)
    parser.add_argument("--seconds", type=positive, default=2, help="of each run, after 1 s of warm-up")
    parser.add_argument("--agents", type=positive, default=10_000, help="number of counters, or keys")
    arguments = parser.parse_args(words)
    systems = [
        ("afdg", measure_grid, arguments.afdg),
        ("other", measure_grid, arguments.other),
        ("etcd", measure_etcd, arguments.etcd),
    ]
    systems = [(name, measure, path) for name, measure, path in systems if path]
    results = {name: [] for name, *_ in systems}
    for number in range(arguments.rounds):
        # The order changes, because the speed of a machine drifts.
        first = number % len(systems)
        for name, measure, path in systems[first:] + systems[:first]:
            used_before, stolen_before = machine_ticks()
            results[name].append(measure(path, arguments))
            used, stolen = machine_ticks()
            share = (stolen - stolen_before) / (used - used_before)
            figures = "".join(f"{figure:9,.0f}" for figure in results[name][-1].values())
            print(f"round {number + 1}, {name:6}{figures}{share:6.0%} stolen", file=sys.stderr)
    print_table(results)


if __name__ == "__main__":
    main()
