"""A consumer group whose members are processes of stock clients."""

import collections

from kafka_port.clients import finish, start_client
from kafka_port.topics import describe_partitions, end_offsets

# Time limit for producers and consumers to finish.
FINISH_SECONDS_MAX = 300


class Group:
    """The consumers of a group. They append their reports to one file, which orders them."""

    def __init__(self, grid, topic, name):
        self.grid, self.topic, self.name = grid, topic, name
        self.partitions = len(describe_partitions(grid, topic))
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
            self.members.append(start_client(self.grid, *arguments, through=through, stdout=output))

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
        ends = end_offsets(self.grid, self.topic)
        self.wait("all records are committed", lambda: dict(self.committed) == ends)
        for member in self.members:
            finish(member)
        self.read_reports()
        for library, count in counts.items():
            numbers = sorted(self.numbers[library])
            assert numbers == list(range(count)), f"{self.name} has {len(numbers)} of {count} from {library}"
