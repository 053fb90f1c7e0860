"""Stock clients read compacted topics. Several have hung at gaps in the offsets: see `STARTS`."""

import contextlib
import time
from typing import NamedTuple

from confluent_kafka import TIMESTAMP_LOG_APPEND_TIME, Consumer, TopicPartition

from kafka_port.client import CODECS, PADDING
from kafka_port.clients import NODE_LIBRARIES, finish, start_client
from kafka_port.topics import AT_ONCE, create_topic, produce_all, read_all

LIBRARIES = ["java", "librdkafka", "kafka-python", "aiokafka", *NODE_LIBRARIES]
TOPICS = {
    "tombstones-kept": ["--compact", *AT_ONCE],
    "tombstones-expired": ["--compact", *AT_ONCE, "--retain-tombstones=1s"],
    "stamped-and-compacted": ["--compact", *AT_ONCE, "--append-times"],
    "stamped": ["--append-times"],
}
# The batches of each partition, as keys. A key with a minus is a tombstone. Batches begin at multiples of 5.
BATCHES = [
    "hot hot a hot hot",
    "b c gone hot hot",
    "hot hot hot hot hot",
    "hot hot hot hot hot",
    "hot d -back hot back",
    "e hot -never -gone -e",
    "-last",
]
# The committed offset of each partition when a group starts.
STARTS = [
    None,
    0,  # The first offset is removed.
    3,  # The rest of the batch is removed.
    6,  # Within a run of remaining records.
    12,  # Whole batches are removed.
    27,  # Only tombstones precede the last record, and can expire.
    30,
]
PRODUCED_MS = 1_700_000_000_000


class Record(NamedTuple):
    """The fields of a line that the verb `drain` prints."""

    topic: str
    partition: int
    offset: int
    time_ms: int
    is_append_time: int
    key: str
    value: str

    @classmethod
    def of(cls, message):
        kind, time_ms = message.timestamp()
        position = message.topic(), message.partition(), message.offset()
        content = message.key().decode(), (message.value() or b"null").decode()
        return cls(*position, time_ms, int(kind == TIMESTAMP_LOG_APPEND_TIME), *content)

    @classmethod
    def parse(cls, line):
        topic, *numbers, key, value = line.split()
        return cls(topic, *map(int, numbers), key, value)


def test_six_clients_read_compacted_topics_to_their_end_also_from_removed_offsets(grid):
    remaining = {topic: survivors(topic, fill(grid, topic)) for topic in TOPICS}
    for topic, records in remaining.items():
        wait_for_records(grid, topic, records)
    wanted = sorted(
        record
        for records in remaining.values()
        for record in records
        if record.offset >= (STARTS[record.partition] or 0)
    )
    clients = {library: start_group(grid, library, len(wanted)) for library in LIBRARIES}
    for library, client in clients.items():
        got = sorted(map(Record.parse, finish(client).splitlines()), key=lambda record: record[:2])
        assert len(got) == len(wanted), f"{library} has read {len(got)} of {len(wanted)} records"
        for record, expected in zip(got, wanted, strict=True):
            if library == "platformatic" and expected.is_append_time:
                # It takes the time from the record, as if the batch had no time of arrival.
                expected = expected._replace(time_ms=record.time_ms, is_append_time=0)
            assert record == expected, (library, record, expected)
        assert grid.answer("group", "describe", f"compacted-{library}")["lag"] == 0, library
    print(f"{len(clients)} clients read the same {len(wanted)} records from {len(STARTS)} positions")


def fill(grid, topic):
    """Creates a topic with `BATCHES` in each partition. Returns the records as they were acknowledged."""
    create_topic(grid, topic, f"--partitions={len(STARTS)}", *TOPICS[topic])
    history, offset, began_ms = [], 0, int(time.time() * 1_000)

    def on_delivery(error, message):
        assert not error, error
        history.append(Record.of(message))

    for number, batch in enumerate(BATCHES):
        records = []
        for key in batch.split():
            value = None if key.startswith("-") else f"{offset}{PADDING}"
            record = {"key": key.lstrip("-"), "value": value, "timestamp": PRODUCED_MS + offset}
            records += [record | {"partition": partition} for partition in range(len(STARTS))]
            offset += 1
        # kafkajs can only decompress gzip, so it needs compaction to remove the other codecs.
        is_rewritten = "--compact" in TOPICS[topic] and batch != BATCHES[-1]
        codec = CODECS[number % len(CODECS)] if is_rewritten else "gzip"
        produce_all(grid, topic, records, {"compression.type": codec, "on_delivery": on_delivery})
    assert len(history) == offset * len(STARTS)
    for record in history:
        if "--append-times" in TOPICS[topic]:
            assert record.is_append_time and began_ms <= record.time_ms <= time.time() * 1_000, record
        else:
            assert not record.is_append_time and record.time_ms == PRODUCED_MS + record.offset, record
    return sorted(history)


def survivors(topic, history):
    if "--compact" not in TOPICS[topic]:
        return history
    newest = {(record.partition, record.key): record for record in history}.values()
    if topic == "tombstones-expired":
        # Clients wait for the last record, so it stays even as a tombstone.
        newest = [record for record in newest if record.value != "null" or record.key == "last"]
    return sorted(newest)


def wait_for_records(grid, topic, wanted):
    got = []

    def is_compacted():
        got[:] = sorted(map(Record.of, read_all(grid, topic)))
        return got == wanted

    try:
        grid.wait(f"{topic} is compacted", is_compacted)
    except TimeoutError as error:
        error.add_note(f"unexpected: {sorted({*got} - {*wanted})}\nmissing: {sorted({*wanted} - {*got})}")
        raise


def start_group(grid, library, count):
    group = f"compacted-{library}"
    offsets = [
        TopicPartition(topic, partition, start)
        for topic in TOPICS
        for partition, start in enumerate(STARTS)
        if start is not None
    ]
    with contextlib.closing(Consumer({"bootstrap.servers": grid.broker, "group.id": group})) as consumer:
        assert not any(one.error for one in consumer.commit(offsets=offsets, asynchronous=False))
    return start_client(grid, library, "drain", ",".join(TOPICS), group, count)
