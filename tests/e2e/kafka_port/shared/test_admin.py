"""Stock admin clients create, describe, change and delete topics, and delete records and offsets."""

import contextlib
import functools
import uuid

import kafka.admin
from confluent_kafka import OFFSET_END, TIMESTAMP_LOG_APPEND_TIME, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    ConfigSource,
    NewPartitions,
    NewTopic,
)

from kafka_port.admin_client import change_config, describe, outcome, replace_config, result
from kafka_port.client import CODECS
from kafka_port.clients import finish, start_client
from kafka_port.topics import create_topic, describe_partitions, produce_all, read_all
from support.kafka_wire import Connection
from support.waiting import SECONDS_MAX

# Client.java has the same values.
PARTITIONS, CONFIG = 5, {"retention.ms": "3600000"}
BATCH_BYTES_MAX = 1_040 * 1_024
# The properties that programs create their topics with, and the differences when they read them back.
PROGRAMS = {
    "connect": ({"cleanup.policy": "compact"}, {}),
    "streams-repartition": (
        {
            "cleanup.policy": "delete",
            "segment.bytes": "52428800",
            "retention.ms": "-1",
            "message.timestamp.type": "CreateTime",
        },
        {},
    ),
    "streams-versioned": (
        {"cleanup.policy": "compact", "min.compaction.lag.ms": "90000000"},
        {},
    ),
    "mirror": (
        {
            "cleanup.policy": " delete , compact",
            "max.message.bytes": "20971520",
            "min.cleanable.dirty.ratio": "0.01",
            "index.interval.bytes": "1024",
            "preallocate": "TRUE",
            "message.timestamp.difference.max.ms": str(2**63 - 1),
        },
        {"cleanup.policy": "delete , compact", "max.message.bytes": None},
    ),
}


def test_admin_clients_create_describe_change_and_delete_topics(grid):
    java = start_client(grid, "java", "admin", "made-by-java")
    use_librdkafka(grid, "made-by-librdkafka")
    use_kafka_python(grid, "made-by-kafka-python")
    admin = AdminClient({"bootstrap.servers": grid.broker})
    create_as_programs(admin)
    alter_with_librdkafka(grid, admin, "made-by-alter")
    resize_with_librdkafka(grid, admin, "made-by-resize")
    change_with_kafka_python(grid, "made-by-change")
    assert finish(java).split() == [str(PARTITIONS), CONFIG["retention.ms"]]
    grid.wait("the topics are deleted", lambda: "made-by" not in grid.output("topic", "list"))
    assert "made-by-java" in grid.output("audit", "list", "-ojson")


def test_a_consumer_of_the_new_group_protocol_fails_with_the_remedy(grid):
    create_topic(grid, "new-protocol", "--partitions=1")
    java = start_client(grid, "java", "new-protocol", "new-protocol")
    settings = {"bootstrap.servers": grid.broker, "group.id": "new-protocol", "group.protocol": "consumer"}
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.subscribe(["new-protocol"])
        error = consumer.poll(SECONDS_MAX).error()
    assert error.code() == KafkaError._FATAL and "not supported" in error.str(), error
    assert "group.protocol" in finish(java)


def use_librdkafka(grid, topic):
    admin = AdminClient({"bootstrap.servers": grid.broker})
    wanted = [NewTopic(topic, PARTITIONS, config=CONFIG)]
    admin.create_topics(wanted)[topic].result()
    assert admin.create_topics(wanted)[topic].exception().args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS
    assert count_partitions(admin, topic) == PARTITIONS
    assert describe(admin, "topic", topic)["retention.ms"].value == CONFIG["retention.ms"]
    # librdkafka silently stops compressing if it concludes from a broker's versions that a codec is missing.
    for index, codec in enumerate(CODECS):
        record = {"partition": index, "value": 100_000 * "x"}
        assert not produce_all(grid, topic, [record], {"compression.type": codec})
        assert 0 < describe_partitions(grid, topic)[index]["stored_bytes"] < 10_000, f"{codec} is not used"
    admin.delete_topics([topic])[topic].result()
    # A new topic with the same name has none of the old records.
    admin.create_topics(wanted)[topic].result()
    assert not list(read_all(grid, topic))
    admin.delete_topics([topic])[topic].result()


def use_kafka_python(grid, topic):
    with contextlib.closing(kafka.KafkaAdminClient(bootstrap_servers=grid.broker)) as admin:
        wanted = {topic: {"num_partitions": PARTITIONS, "replication_factor": 3, "configs": CONFIG}}
        admin.create_topics(wanted)
        with contextlib.suppress(kafka.errors.TopicAlreadyExistsError):
            admin.create_topics(wanted)
            raise AssertionError("the topic was created twice")
        assert len(admin.describe_topics([topic])[0]["partitions"]) == PARTITIONS
        config = admin.describe_configs([kafka.admin.ConfigResource("topic", topic)])
        assert CONFIG["retention.ms"] in str(config), config
        with contextlib.closing(kafka.KafkaProducer(bootstrap_servers=grid.broker)) as producer:
            producer.send(topic, key=b"", value=None, headers=[("a", b"b")]).get(SECONDS_MAX)
        [record] = read_all(grid, topic)
        assert (record.key(), record.value(), record.headers()) == (b"", None, [("a", b"b")])
        admin.delete_topics([topic])


def count_partitions(admin, topic):
    return len(admin.list_topics(topic, SECONDS_MAX).topics[topic].partitions)


def overrides(admin, topic):
    """Returns the properties that MirrorMaker would copy, and that consoles highlight."""
    entries = describe(admin, "topic", topic).values()
    return {one.name: one.value for one in entries if one.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value}


def create_as_programs(admin):
    topics = {f"made-by-{name}": properties for name, properties in PROGRAMS.items()}
    for topic, (given, changed) in topics.items():
        assert not outcome(admin.create_topics([NewTopic(topic, 1, 3, config=given)]))
        assert overrides(admin, topic) == {name: one for name, one in (given | changed).items() if one}, topic
        assert not outcome(admin.delete_topics([topic]))
    cluster = admin.describe_cluster().result()
    broker = describe(admin, "broker", str(cluster.controller.id))
    expected = {"default.replication.factor": "1", "message.max.bytes": str(BATCH_BYTES_MAX)}
    assert cluster.cluster_id and {name: broker[name].value for name in expected} == expected


def alter_with_librdkafka(grid, admin, topic):
    change = functools.partial(change_config, admin, topic)
    replace = functools.partial(replace_config, admin, topic)

    def refusals(**record):
        return [error.code() for error in produce_all(grid, topic, [record])]

    assert not outcome(admin.create_topics([NewTopic(topic, 1, config=CONFIG)]))
    assert not change("SET", "retention.ms", "1", validate_only=True) and not replace({}, validate_only=True)
    assert change("SET", "retention.mz", "1", validate_only=True) == KafkaError.INVALID_CONFIG
    assert not change("APPEND", "cleanup.policy", "compact")
    assert overrides(admin, topic) == CONFIG | {"cleanup.policy": "delete,compact"}
    assert not change("SUBTRACT", "cleanup.policy", "delete") and not change("DELETE", "retention.ms")
    assert not change("SET", "max.message.bytes", "1000")
    assert overrides(admin, topic) == {"cleanup.policy": "compact", "max.message.bytes": "1000"}
    grid.wait("all extensions have the limit", lambda: has_everywhere(grid, topic, "max.message.bytes"))
    assert refusals(key="k", value=1_000 * "x") == [KafkaError.MSG_SIZE_TOO_LARGE]
    assert refusals(value="no key") == [KafkaError.INVALID_RECORD]
    # The older request resets what it omits.
    stamped = {"message.timestamp.type": "LogAppendTime"}
    assert not replace(stamped) and overrides(admin, topic) == stamped
    grid.wait("all extensions stamp", lambda: has_everywhere(grid, topic, "message.timestamp.type"))
    assert not refusals(value=1_000 * "x", timestamp=5)
    [record] = read_all(grid, topic)
    assert record.timestamp()[0] == TIMESTAMP_LOG_APPEND_TIME and record.timestamp()[1] > 5
    # MirrorMaker repeats its changes every few minutes.
    audit = grid.output("audit", "list", "-ojson").count(topic)
    assert not replace(stamped) and grid.output("audit", "list", "-ojson").count(topic) == audit
    assert not outcome(admin.delete_topics([topic]))


def has_everywhere(grid, topic, key):
    """Returns whether all extensions know that the topic overrides a property."""
    resource = {"resource_type": 2, "resource_name": topic, "configuration_keys": [key]}
    sources = set()
    for broker in grid.kafka.values():
        with Connection(broker) as client:
            sources.add(
                client.ask("DescribeConfigs", resources=[resource]).results[0].configs[0].config_source
            )
    return sources == {ConfigSource.DYNAMIC_TOPIC_CONFIG.value}


def resize_with_librdkafka(grid, admin, topic):
    def delete_before(index, offset):
        return result(admin.delete_records([TopicPartition(topic, index, offset)])).low_watermark

    assert not outcome(admin.create_topics([NewTopic(topic, 1)]))
    assert not produce_all(grid, topic, [{"value": str(number)} for number in range(10)])
    assert not outcome(admin.create_partitions([NewPartitions(topic, 9)], validate_only=True))
    assert not outcome(admin.create_partitions([NewPartitions(topic, 3)]))
    assert outcome(admin.create_partitions([NewPartitions(topic, 3)])) == KafkaError.INVALID_PARTITIONS
    grid.wait("the client sees the partitions", lambda: count_partitions(admin, topic) == 3)
    assert not produce_all(grid, topic, [{"partition": 2, "value": "new"}])
    # The first offset can be inside a batch, and never decreases.
    assert [delete_before(0, offset) for offset in [7, 2]] == [7, 7]
    assert sorted(one.value() for one in read_all(grid, topic)) == [b"7", b"8", b"9", b"new"]
    assert [delete_before(index, OFFSET_END) for index in range(3)] == [10, 0, 1]
    assert not list(read_all(grid, topic))
    assert not outcome(admin.delete_topics([topic]))


def change_with_kafka_python(grid, topic):
    def alter(configs, **options):
        resource = kafka.admin.ConfigResource("topic", topic, configs)
        assert admin.alter_configs([resource], **options) == {"topic": {topic: "OK"}}

    with contextlib.closing(kafka.KafkaAdminClient(bootstrap_servers=grid.broker)) as admin:
        [created] = admin.create_topics({topic: {"num_partitions": 1, "configs": CONFIG}})["topics"]
        # This client changes only properties that are described, and keeps the others itself if it must.
        alter({"retention.bytes": "5000000", "segment.ms": "60000"})
        alter({"delete.retention.ms": "0"}, incremental=False)
        described = admin.describe_configs([kafka.admin.ConfigResource("topic", topic)])["topic"][topic]
        values = {name: entry["value"] for name, entry in described.items()}
        assert values == CONFIG | {
            "retention.bytes": "5000000",
            "segment.ms": "60000",
            "delete.retention.ms": "0",
        }

        admin.create_partitions({topic: 2})
        grid.wait("the partition is there", lambda: len(admin.describe_topics([topic])[0]["partitions"]) == 2)
        first, second = (kafka.TopicPartition(topic, index) for index in range(2))
        assert not produce_all(grid, topic, 3 * [{"partition": 0, "value": "x"}])
        assert admin.delete_records({first: 2})[first]["low_watermark"] == 2

        with contextlib.closing(
            kafka.KafkaConsumer(bootstrap_servers=grid.broker, group_id=topic)
        ) as consumer:
            consumer.assign([first, second])
            consumer.commit({one: kafka.OffsetAndMetadata(0, "", -1) for one in [first, second]})
        assert admin.delete_group_offsets(topic, [first]) == {first: kafka.errors.NoError}
        assert admin.list_group_offsets(topic)[topic].keys() == {second}
        admin.delete_topics([uuid.UUID(str(created["topic_id"]))])
