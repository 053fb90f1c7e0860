"""Stream processors keep a table in a compacted changelog. Their programs are in tables/."""

import collections
import shutil

import pytest

from kafka_port.clients import HERE
from kafka_port.software import stream_processor
from kafka_port.topics import AT_ONCE, create_topic, end_offsets, produce_all, read_all
from support.forms import only_full
from support.grid import REASON

# Each processor, and what it logs once it has started.
PROCESSORS = {"quixstreams": "is now processing", "faust": "Worker ready"}
KEYS = [f"k{number}" for number in range(50)]
FORGOTTEN = KEYS[:5]
ROUNDS, RECORDS_PER_ROUND = 4, 10


@pytest.fixture(params=PROCESSORS)
def processor(request):
    """Installs a processor before the time limit starts."""
    stream_processor(request.param)
    return request.param


@only_full
def test_a_stream_processor_restores_a_table_from_its_changelog(grid, processor):
    print(Counter(grid, processor).restore())


class Counter:
    """A stream processor that counts the records of each key."""

    def __init__(self, grid, name):
        self.grid, self.name, self.topic = grid, name, f"counted-by-{name}"
        self.state, self.file = grid.folder / f"{name}-state", grid.folder / f"{name}.lines"

    def restore(self):
        grid = self.grid
        create_topic(grid, self.topic, "--partitions=2")
        process = self.start()
        # Quix Streams writes only the last change of a key before each commit.
        for _ in range(ROUNDS):
            self.publish("add", RECORDS_PER_ROUND * KEYS)
        self.publish("forget", FORGOTTEN)
        process.terminate()
        process.wait()
        del grid.running[self.name]
        shutil.rmtree(self.state)

        written, remaining = self.compact_changelog()
        self.start()
        self.publish("probe", KEYS)
        lines = [line.split() for line in self.file.read_text().splitlines()]
        wanted = [
            ["probe", key, str(1 if key in FORGOTTEN else ROUNDS * RECORDS_PER_ROUND + 1)] for key in KEYS
        ]
        assert sorted(lines) == sorted(wanted), (self.name, lines)
        return f"{self.name} restored {len(KEYS) - len(FORGOTTEN)} keys from {remaining} of {written} changes"

    def start(self):
        program = [stream_processor(self.name), HERE / f"tables/count_with_{self.name}.py"]
        grid, ready = self.grid, PROCESSORS[self.name]
        (grid.folder / f"{self.name}.log").write_text("")
        with self.file.open("w") as output:
            process = grid.spawn(self.name, [*program, grid.broker, self.topic, self.state], stdout=output)
        # Faust resumes fetching before its streams, and can drop a record that arrives in between.
        grid.wait(f"{self.name} is ready", lambda: ready in grid.log(self.name))
        return process

    def publish(self, value, keys):
        """Publishes a record for each key, and waits until the processor has committed them."""
        grid = self.grid
        # Faust expects the partitions of Java's producer.
        records = [{"key": key, "value": value} for key in keys]
        assert not produce_all(grid, self.topic, records, {"partitioner": "murmur2"})
        ends = end_offsets(grid, self.topic)

        def is_committed(group):
            positions = [one for one in group["positions"] if one["topic"] == self.topic]
            return {one["partition"]: one["offset"] for one in positions} == ends

        grid.answer("group", "describe", self.topic, until=is_committed)

    def compact_changelog(self):
        """Returns the number of records that were written, and of those that remain."""
        grid = self.grid
        names = [topic["name"] for topic in grid.answer("topic", "list")]
        [changelog] = [name for name in names if self.topic in name and "changelog" in name]
        # This only shortens the delays. The processor has asked for compaction itself.
        grid.output("topic", "update", changelog, *AT_ONCE, REASON)
        versions = collections.Counter()

        def is_compacted():
            versions.clear()
            versions.update(record.key() for record in read_all(grid, changelog))
            return set(versions.values()) == {1}

        grid.wait(f"{changelog} is compacted", is_compacted)
        written = sum(end_offsets(grid, changelog).values())
        assert written >= ROUNDS * len(KEYS), written
        return written, versions.total()
