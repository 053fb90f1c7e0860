"""Creates, describes, writes and reads topics."""

import contextlib

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from kafka_port.client import enqueue
from support.grid import REASON
from support.waiting import SECONDS_MAX

# Options that shorten the delays of compaction.
AT_ONCE = ["--compact-after=1s", "--compact-within=1s"]


def create_topic(grid, name, *options):
    grid.output("topic", "create", name, *options, REASON)


def describe_partitions(grid, topic):
    def is_complete(state):
        return all("end_offset" in partition for partition in state["partitions"])

    return grid.answer("topic", "describe", topic, until=is_complete)["partitions"]


def end_offsets(grid, topic):
    return dict(enumerate(partition["end_offset"] for partition in describe_partitions(grid, topic)))


def produce_all(grid, topic, records, settings=None):
    """Publishes records, which are arguments of librdkafka's `produce`, and returns the errors."""
    errors = []
    defaults = {
        "bootstrap.servers": grid.broker,
        "enable.idempotence": True,
        "queue.buffering.max.kbytes": 32_768,
        "on_delivery": lambda error, _: error and errors.append(error),
    }
    producer = Producer(defaults | (settings or {}))
    for record in records:
        enqueue(producer, topic, record)
    assert producer.flush(SECONDS_MAX) == 0, f"records for {topic} are not acknowledged"
    return errors


def read_all(grid, topic):
    """Yields all records of a topic, as librdkafka reads them."""
    settings = {
        "bootstrap.servers": grid.broker,
        "group.id": "unused",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "auto.offset.reset": "error",
        "check.crcs": True,
        "fetch.wait.max.ms": 20,
        "fetch.queue.backoff.ms": 10,
    }
    with contextlib.closing(Consumer(settings)) as consumer:
        unfinished = set(consumer.list_topics(topic, SECONDS_MAX).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
        while unfinished:
            record = consumer.poll(SECONDS_MAX)
            assert record is not None, f"no answer for the partitions {unfinished} of {topic}"
            if record.error():
                assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                unfinished.discard(record.partition())
            else:
                yield record
