"""Each admin client creates a topic, fails to create it again, describes it and deletes it."""

import contextlib

import kafka.admin
from confluent_kafka import KafkaError
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from local_grid import SECONDS_MAX

from kafka_checks.client import CODECS
from kafka_checks.grid import finish

# Client.java has the same values.
PARTITIONS, CONFIG = 5, {"retention.ms": "3600000"}


def check(grid):
    """Admin clients create, describe and delete topics."""
    java = grid.client("java", "admin", "made-by-java")
    use_librdkafka(grid, "made-by-librdkafka")
    use_kafka_python(grid, "made-by-kafka-python")
    assert finish(java).split() == [str(PARTITIONS), CONFIG["retention.ms"]]
    grid.wait("the topics are deleted", lambda: "made-by" not in grid.output("topic", "list"))
    assert "made-by-java" in grid.output("audit", "list", "-ojson")
    return "Java, librdkafka and kafka-python manage topics"


def use_librdkafka(grid, topic):
    admin = AdminClient({"bootstrap.servers": grid.broker})
    wanted = [NewTopic(topic, PARTITIONS, config=CONFIG)]
    admin.create_topics(wanted)[topic].result()
    assert admin.create_topics(wanted)[topic].exception().args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS
    assert len(admin.list_topics(timeout=SECONDS_MAX).topics[topic].partitions) == PARTITIONS
    [config] = admin.describe_configs([ConfigResource("topic", topic)]).values()
    assert config.result()["retention.ms"].value == CONFIG["retention.ms"]
    # librdkafka silently stops compressing if it concludes from a broker's versions that a codec is missing.
    for index, codec in enumerate(CODECS):
        record = {"partition": index, "value": 100_000 * "x"}
        assert not grid.produce(topic, [record], {"compression.type": codec})
        assert 0 < grid.partitions(topic)[index]["stored_bytes"] < 10_000, f"{codec} is not used"
    admin.delete_topics([topic])[topic].result()
    # A new topic with the same name has none of the old records.
    admin.create_topics(wanted)[topic].result()
    assert not list(grid.records(topic))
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
        [record] = grid.records(topic)
        assert (record.key(), record.value(), record.headers()) == (b"", None, [("a", b"b")])
        admin.delete_topics([topic])
