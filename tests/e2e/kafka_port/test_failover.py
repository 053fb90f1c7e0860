"""Producers and consumer groups while servers are killed."""

import collections
import contextlib
import functools
import signal

from kafka_checks.client import CODECS
from kafka_checks.grid import finish
from kafka_checks.wire import Connection

# Time limit for producers and consumers to finish.
FINISH_SECONDS_MAX = 300


class Group:
    """The consumers of a group. They append their reports to one file, which orders them."""

    def __init__(self, grid, topic, name):
        self.grid, self.topic, self.name = grid, topic, name
        self.partitions = len(grid.partitions(topic))
        self.file = grid.folder / f"{name}.lines"
        self.members, self.bytes_read, self.redelivered = [], 0, 0
        # By partition: the offset after the last delivered record, and the highest committed offset.
        self.delivered, self.committed = collections.Counter(), collections.Counter()
        # By library: the number of partitions of its consumer, and the numbers from its producer.
        self.assigned, self.numbers = {}, collections.defaultdict(list)
        # By producer and partition.
        self.last_number = {}

    def join(self, library, through, *settings):
        with self.file.open("a") as output:
            arguments = [library, "consume", self.topic, self.name, *settings]
            self.members.append(self.grid.client(*arguments, through=through, stdout=output))

    def wait(self, what, condition):
        def check():
            self.read_reports()
            return condition()

        self.grid.wait(f"{self.name}: {what}", check, FINISH_SECONDS_MAX)

    def read_reports(self):
        with self.file.open() as file:
            file.seek(self.bytes_read)
            text = file.read()
        complete = text[: text.rfind("\n") + 1]
        self.bytes_read += len(complete)
        for line in complete.splitlines():
            match line.split():
                case ["record", partition, offset, producer, number, *_]:
                    self.count(int(partition), int(offset), producer, int(number))
                case ["committed", partition, offset]:
                    self.committed |= {int(partition): int(offset)}
                case ["assigned", library, partitions]:
                    self.assigned[library] = int(partitions)
                case _:
                    raise AssertionError(f"{self.name}: unknown report: {line}")

    def count(self, partition, offset, producer, number):
        record = (self.name, partition, offset, producer, number)
        assert offset >= self.committed[partition], f"{record} was delivered after its commit"
        assert offset <= self.delivered[partition], f"records before {record} were skipped"
        if offset < self.delivered[partition]:
            self.redelivered += 1
            return
        last = self.last_number.get((producer, partition), -1)
        assert number > last, f"{record} is stored twice or out of order: it follows {last}"
        self.last_number[producer, partition] = number
        self.delivered[partition] += 1
        self.numbers[producer.partition("-")[0]].append(number)

    def wait_for_records(self, count):
        self.wait(f"{count} records have arrived", lambda: self.delivered.total() >= count)

    def wait_for_progress(self, producers):
        """Waits for new records from each producer in each partition."""
        self.read_reports()
        before = dict(self.last_number)
        wanted = producers * self.partitions
        self.wait("records keep arriving", lambda: len(self.last_number.items() - before.items()) == wanted)

    def finish(self, counts):
        """Checks that the group gets all numbers below the count of each library, and no others."""
        ends = self.grid.end_offsets(self.topic)
        self.wait("all records are committed", lambda: dict(self.committed) == ends)
        for member in self.members:
            finish(member)
        self.read_reports()
        for library, count in counts.items():
            numbers = sorted(self.numbers[library])
            assert numbers == list(range(count)), f"{self.name} has {len(numbers)} of {count} from {library}"


def check_leaders(grid):
    """Two groups count each value once while leaders are killed."""
    rate, minimum, rounds = (6_000, 1_000_000, 5) if grid.full else (300, 3_000, 1)
    grid.create_topic("leaders")
    groups, producers = [], {}
    for library, through in [("java", "extension-2"), ("librdkafka", "extension-3")]:
        groups.append(Group(grid, "leaders", f"counting-{library}"))
        groups[-1].join(library, through)
        producers[library] = grid.client(library, "produce", "leaders", rate, minimum)
    regions = rounds * [region["id"] for region in grid.json("region", "list")]
    for done, region in enumerate(regions):
        for group in groups:
            # This spreads the kills over all records.
            group.wait_for_records(len(producers) * minimum * done // len(regions))
            group.wait_for_progress(len(producers) * len(CODECS))
        killed = grid.leader(region)
        grid.kill(killed)
        grid.leader(region)
        grid.start(killed)
        grid.wait_until_healthy()
    counts = {library: int(finish(producer, FINISH_SECONDS_MAX)) for library, producer in producers.items()}
    for group in groups:
        group.finish(counts)
        assert group.redelivered == 0, f"{group.name} got {group.redelivered} records twice"
    sources = " and ".join(f"{count:,} from {library}" for library, count in counts.items())
    return f"{len(regions)} leaders killed, both groups counted {sources} once"


def named_brokers(address):
    """Returns the ports of some leaders, of some coordinators, and of the controller."""
    with Connection(address) as client:
        found = client.ask("Metadata", topics=[{"name": "spread"}])
        groups = client.ask("FindCoordinator", coordinator_keys=[f"g{number}" for number in range(64)])
    ports = {broker.node_id: broker.port for broker in found.brokers}
    leaders = [ports[partition.leader_id] for partition in found.topics[0].partitions]
    return leaders, [coordinator.port for coordinator in groups.coordinators], ports[found.controller_id]


def wait_for_agreement(grid, *alive):
    """Waits until these extensions give the same answer, which names all of them and no other."""
    ports = {int(grid.kafka[name].rpartition(":")[2]) for name in alive}

    def agree():
        with contextlib.suppress(ConnectionError):
            first, *others = (named_brokers(grid.kafka[name]) for name in alive)
            leaders, coordinators, controller = first
            return all(one == first for one in others) and {*leaders} == {*coordinators, controller} == ports
        return False

    grid.wait(f"{alive} agree", agree)


def check_brokers(grid):
    """All extensions name the same leaders and coordinators, and only live ones, also without a catalog."""
    grid.create_topic("spread", "--partitions=64")
    first, second, third = grid.kafka
    wait_for_agreement(grid, first, second, third)
    catalogs = [name for name in grid.running if name.startswith("catalog")]
    grid.kill(*catalogs, third)
    wait_for_agreement(grid, first, second)
    # Both accept connections, but one has no routes, and the other is frozen.
    grid.start(third)
    grid.running[second].send_signal(signal.SIGSTOP)
    try:
        wait_for_agreement(grid, first)
    finally:
        grid.running[second].send_signal(signal.SIGCONT)
    wait_for_agreement(grid, first, second)
    grid.start(*catalogs)
    wait_for_agreement(grid, first, second, third)
    return "extensions agree while others are killed, frozen or without routes"


def check_extensions(grid):
    """A group on three extensions loses each in turn, and misses nothing."""
    grid.create_topic("shared", "--partitions=6")
    members = {"kafka-python": "extension", "java": "extension-2", "librdkafka": "extension-3"}
    group = Group(grid, "shared", "sharing")
    # Once each broker has failed, newer clients keep only their bootstrap addresses. So those need all.
    every = " ".join(members.values())
    for library, through in members.items():
        group.join(library, through if library == "kafka-python" else every)
    producer = grid.client("librdkafka", "produce", "shared", 2_000 if grid.full else 200, 0, through=every)

    def wait_for_shares(libraries):
        shares = dict.fromkeys(libraries, 6 // len(libraries))
        group.wait(f"the partitions are shared as {shares}", lambda: shares.items() <= group.assigned.items())
        group.wait_for_progress(len(CODECS))

    wait_for_shares(members)
    # Each extension leads some partitions or coordinates the group.
    for extension in (3 if grid.full else 1) * list(members.values()):
        grid.kill(extension)
        # Records that were fetched before the kill can't explain two rounds of progress.
        wait_for_shares(members)
        wait_for_shares(members)
        grid.start(extension)
        grid.wait(f"{extension} is ready", functools.partial(grid.is_ready, extension))
    # The others continue from the offsets of a member that leaves.
    finish(group.members.pop())
    wait_for_shares(["kafka-python", "java"])
    count = int(finish(producer))
    group.finish({"librdkafka": count})
    return f"{count:,} records, none missed, {group.redelivered} redelivered before their commit, none after"
