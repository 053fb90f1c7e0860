"""Faults that were reported for other brokers with Kafka's protocol, tried with librdkafka."""

import pytest
from confluent_kafka import OFFSET_END, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigSource, NewPartitions, NewTopic, OffsetSpec

from kafka_port.admin_client import change_config, describe, outcome, replace_config, result
from kafka_port.topics import end_offsets, produce_all, read_all

COMPACT_AT_ONCE = {"cleanup.policy": "compact", "min.compaction.lag.ms": 0, "max.compaction.lag.ms": 1_000}
FIRST_MS = 1_700_000_000_000


@pytest.fixture
def admin(grid):
    return AdminClient({"bootstrap.servers": grid.broker})


def offset(admin, topic, spec):
    return result(admin.list_offsets({TopicPartition(topic, 0): spec})).offset


def test_records_are_deleted_as_in_kafka(grid, admin):
    topic = "known-delete_records"

    def delete(before):
        return admin.delete_records([TopicPartition(topic, 0, before)])

    result(admin.create_topics([NewTopic(topic, 1)]))
    # Deletes from an empty partition, and beyond the end.
    assert result(delete(OFFSET_END)).low_watermark == 0
    assert not produce_all(grid, topic, [{"value": "v", "timestamp": FIRST_MS + n} for n in range(10)])
    assert outcome(delete(11)) == KafkaError.OFFSET_OUT_OF_RANGE
    # The first offset can be inside a batch.
    assert result(delete(4)).low_watermark == 4
    assert [record.offset() for record in read_all(grid, topic)] == list(range(4, 10))
    # Deletes at or below the beginning.
    assert [result(delete(before)).low_watermark for before in [4, 2]] == [4, 4]
    # Searches for the times of deleted records, also in a partition that has become empty.
    assert offset(admin, topic, OffsetSpec.for_timestamp(FIRST_MS)) == 4
    assert result(delete(OFFSET_END)).low_watermark == 10
    assert offset(admin, topic, OffsetSpec.for_timestamp(FIRST_MS)) == -1
    assert not produce_all(grid, topic, [{"value": "v"}])
    assert [record.offset() for record in read_all(grid, topic)] == [10]


def test_topics_are_compacted_as_in_kafka(grid, admin):
    topic = "known-compact"
    result(admin.create_topics([NewTopic(topic, 1, config=COMPACT_AT_ONCE | {"delete.retention.ms": 1_000})]))
    # A missing key is refused. An empty key is a key, and an empty value is no tombstone.
    [error] = produce_all(grid, topic, [{"value": "v"}])
    assert error.code() == KafkaError.INVALID_RECORD, error
    pairs = [(b"", b"old"), (b"gone", b"old"), (b"empty", b""), (b"", b"new"), (b"gone", None), (b"z", b"z")]
    records = [
        {"key": key, "value": value, "timestamp": FIRST_MS + n} for n, (key, value) in enumerate(pairs)
    ]
    for batch in [records[:-1], records[-1:]]:
        assert not produce_all(grid, topic, batch)
    remaining = [pairs[2], pairs[3], pairs[5]]
    grid.wait("compaction", lambda: [(one.key(), one.value()) for one in read_all(grid, topic)] == remaining)
    # Searches for the time of a removed record.
    assert [offset(admin, topic, OffsetSpec.for_timestamp(FIRST_MS + n)) for n in [0, 3, 4]] == [2, 3, 5]
    assert [offset(admin, topic, spec) for spec in [OffsetSpec.earliest(), OffsetSpec.max_timestamp()]] == [
        0,
        5,
    ]
    assert outcome(admin.delete_records([TopicPartition(topic, 0, 3)])) == KafkaError.POLICY_VIOLATION


def test_configs_are_altered_as_in_kafka(grid, admin):
    topic = "known-alter_configs"

    def wait_for(wanted):
        def is_described():
            entries = describe(admin, "topic", topic)
            return all(entries[name].value == value for name, value in wanted.items())

        grid.wait(f"{topic} has {wanted}", is_described)

    result(admin.create_topics([NewTopic(topic, 1)]))
    # Changes a property that nobody has set.
    assert describe(admin, "topic", topic)["cleanup.policy"].source == ConfigSource.DEFAULT_CONFIG.value
    # An incremental change keeps the other properties.
    assert not change_config(admin, topic, "SET", "cleanup.policy", "compact")
    assert not change_config(admin, topic, "SET", "max.message.bytes", "5000")
    wait_for({"cleanup.policy": "compact", "max.message.bytes": "5000"})
    # The older request resets them.
    assert not replace_config(admin, topic, {"retention.ms": "3600000"})
    wait_for({"cleanup.policy": "delete", "retention.ms": "3600000"})
    assert describe(admin, "topic", topic)["max.message.bytes"].value != "5000"


def test_partitions_are_added_as_in_kafka(grid, admin):
    topic = "known-add_partitions"
    result(admin.create_topics([NewTopic(topic, 2)]))
    # A validation finds the errors, and changes nothing.
    duplicate = admin.create_topics([NewTopic(topic, 2)], validate_only=True)
    assert outcome(duplicate) == KafkaError.TOPIC_ALREADY_EXISTS
    for count in [1, 2]:
        too_few = admin.create_partitions([NewPartitions(topic, count)], validate_only=True)
        assert outcome(too_few) == KafkaError.INVALID_PARTITIONS
    result(admin.create_partitions([NewPartitions(topic, 9)], validate_only=True))
    result(admin.create_partitions([NewPartitions(topic, 3)]))
    assert not produce_all(grid, topic, [{"partition": 2, "value": "v"}])
    assert end_offsets(grid, topic) == {0: 0, 1: 0, 2: 1}
