"""Kafka clients as processes: `LIBRARY VERB BROKER TOPIC ...`. Client.java has the same verbs.

produce RATE MINIMUM     Publishes `LIBRARY-CODEC NUMBER PADDING` with all codecs in turn: RATE records per
                         second until its input ends, then the rest of MINIMUM. Prints the number of records.
consume GROUP            Reads and commits until its input ends. Prints `assigned LIBRARY PARTITIONS`,
                         `record PARTITION OFFSET VALUE` and `committed PARTITION OFFSET`.
                         Java and librdkafka take settings as further arguments: NAME=VALUE.
follow GROUP             librdkafka: like consume, but tolerates the deletion of the topic.
read                     Answers each line `offset|time FROM MAX WAIT_MS` of its input with the line `ready`,
                         and then a line with `OFFSET,TIME,KEY,VALUE` for each record of partition 0.
drain GROUP COUNT        Reads COUNT records in small fetches, and commits. TOPIC can be a list with commas.
                         Prints `TOPIC PARTITION OFFSET TIME IS_APPEND_TIME KEY VALUE` for each record.
"""

import asyncio
import functools
import os
import sys
import threading
import time

import aiokafka
import confluent_kafka
import kafka

CODECS = ["snappy", "zstd", "lz4", "gzip"]
# Holds one or two records, so that many fetches begin and end at gaps.
FETCH_BYTES = 300
KEYS = 101
# Clients send a batch uncompressed unless compression makes it smaller.
PADDING = 60 * "x"
POLL_MS = 100
# librdkafka reports these errors for a deleted topic and its assigned partitions, and keeps waiting for them.
DELETION_ERRORS = {
    confluent_kafka.KafkaError.UNKNOWN_TOPIC_OR_PART,
    confluent_kafka.KafkaError.UNKNOWN_TOPIC_ID,
    confluent_kafka.KafkaError._UNKNOWN_PARTITION,
}


def watch_input():
    """Returns a function that tells whether the standard input is still open."""
    reader = threading.Thread(target=os.read, args=(0, 1), daemon=True)
    reader.start()
    return reader.is_alive


def emit(lines):
    """Prints lines with one write, because several consumers append to the same file."""
    os.write(1, "".join(f"{line}\n" for line in lines).encode())


def enqueue(producer, topic, record):
    """Hands a record to librdkafka, and waits while its queue is full."""
    while True:
        try:
            return producer.produce(topic, **record)
        except BufferError:
            producer.poll(0.05)


def produce(broker, topic, rate, minimum):
    errors = []
    settings = {
        "bootstrap.servers": broker,
        "linger.ms": 20,
        "enable.idempotence": True,
        "on_delivery": lambda error, _: error and errors.append(error),
    }
    producers = [confluent_kafka.Producer(settings | {"compression.type": codec}) for codec in CODECS]
    is_open, number = watch_input(), 0
    while (is_open() or number < int(minimum)) and not errors:
        for codec, producer in zip(CODECS, producers, strict=True):
            record = {"key": str(number % KEYS), "value": f"librdkafka-{codec} {number} {PADDING}"}
            enqueue(producer, topic, record)
            producer.poll(0)
            number += 1
        if number % 100 == 0 and is_open():
            time.sleep(100 / int(rate))
    for producer in producers:
        producer.flush()
    assert not errors, errors[:3]
    print(number)


def consume_with_librdkafka(broker, topic, group, *others, tolerated=()):
    settings = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "heartbeat.interval.ms": 500}
    settings |= {"bootstrap.servers": broker, "group.id": group} | dict(one.split("=") for one in others)
    consumer = confluent_kafka.Consumer(settings | {"check.crcs": True, "reconnect.backoff.max.ms": 1_000})
    consumer.subscribe([topic], on_assign=lambda _, assigned: emit([f"assigned librdkafka {len(assigned)}"]))
    is_open, is_committed = watch_input(), True
    while is_open():
        records = consumer.consume(10_000, POLL_MS / 1_000)
        records = [one for one in records if not (one.error() and one.error().code() in tolerated)]
        for record in records:
            assert not record.error(), record.error()
        emit(f"record {one.partition()} {one.offset()} {one.value().decode()}" for one in records)
        is_committed = is_committed and not records
        if is_committed:
            continue
        try:
            done = [one for one in consumer.commit(asynchronous=False) if not one.error and one.offset >= 0]
            emit(f"committed {one.partition} {one.offset}" for one in done)
            is_committed = True
        except confluent_kafka.KafkaException as error:
            print("not committed:", error, file=sys.stderr)
    consumer.close()


class PrintAssignments(kafka.ConsumerRebalanceListener):
    def on_partitions_revoked(self, revoked):
        pass

    def on_partitions_assigned(self, assigned):
        emit([f"assigned kafka-python {len(assigned)}"])


def consume_with_kafka_python(broker, topic, group):
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=broker,
        group_id=group,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        heartbeat_interval_ms=500,
    )
    consumer.subscribe([topic], listener=PrintAssignments())
    is_open = watch_input()
    while is_open():
        batches = consumer.poll(POLL_MS, max_records=10_000).values()
        emit(
            f"record {one.partition} {one.offset} {one.value.decode()}" for batch in batches for one in batch
        )
        if not batches:
            continue
        try:
            consumer.commit()
            emit(f"committed {batch[-1].partition} {batch[-1].offset + 1}" for batch in batches)
        except (kafka.errors.CommitFailedError, kafka.errors.RebalanceInProgressError) as error:
            print("not committed:", error, file=sys.stderr)
    consumer.close()


def read(broker, topic):
    consumer = kafka.KafkaConsumer(bootstrap_servers=broker, fetch_max_wait_ms=POLL_MS)
    partition = kafka.TopicPartition(topic, 0)
    consumer.assign([partition])
    for kind, *numbers in map(str.split, sys.stdin):
        start, records_max, wait_ms = map(int, numbers)
        end = consumer.end_offsets([partition])[partition]
        if kind == "time":
            found = consumer.offsets_for_times({partition: start})[partition]
            start = found.offset if found else end
        consumer.seek(partition, start)
        emit(["ready"])
        records, deadline = [], time.monotonic() + wait_ms / 1_000
        while len(records) < records_max and (start + len(records) < end or time.monotonic() < deadline):
            records += consumer.poll(POLL_MS, max_records=records_max - len(records)).get(partition, [])
        emit([" ".join(f"{r.offset},{r.timestamp},{r.key.decode()},{r.value.decode()}" for r in records)])
    consumer.close()


def print_record(*fields):
    *numbers, key, value = fields
    print(*numbers, key.decode(), "null" if value is None else value.decode())


def drain_with_librdkafka(broker, topics, group, count):
    settings = {"bootstrap.servers": broker, "group.id": group, "auto.offset.reset": "earliest"}
    settings |= {"max.partition.fetch.bytes": FETCH_BYTES, "fetch.wait.max.ms": POLL_MS, "check.crcs": True}
    consumer = confluent_kafka.Consumer(settings)
    consumer.subscribe(topics.split(","))
    for _ in range(int(count)):
        one = consumer.poll()
        assert not one.error(), one.error()
        kind, time_ms = one.timestamp()
        is_append_time = int(kind == confluent_kafka.TIMESTAMP_LOG_APPEND_TIME)
        print_record(
            one.topic(), one.partition(), one.offset(), time_ms, is_append_time, one.key(), one.value()
        )
    consumer.close()


def drain_settings(broker, group):
    """Returns the settings for kafka-python and aiokafka."""
    settings = {"bootstrap_servers": broker, "group_id": group, "auto_offset_reset": "earliest"}
    return settings | {"max_partition_fetch_bytes": FETCH_BYTES, "fetch_max_wait_ms": POLL_MS}


def drain_with_kafka_python(broker, topics, group, count):
    consumer = kafka.KafkaConsumer(*topics.split(","), **drain_settings(broker, group))
    for _ in range(int(count)):
        one = next(consumer)
        print_record(
            one.topic, one.partition, one.offset, one.timestamp, one.timestamp_type, one.key, one.value
        )
    consumer.commit()
    consumer.close()


async def drain_with_aiokafka(broker, topics, group, count):
    async with aiokafka.AIOKafkaConsumer(*topics.split(","), **drain_settings(broker, group)) as consumer:
        for _ in range(int(count)):
            one = await consumer.getone()
            print_record(
                one.topic, one.partition, one.offset, one.timestamp, one.timestamp_type, one.key, one.value
            )
        await consumer.commit()


VERBS = {
    "librdkafka": {
        "produce": produce,
        "consume": consume_with_librdkafka,
        "follow": functools.partial(consume_with_librdkafka, tolerated=DELETION_ERRORS),
        "drain": drain_with_librdkafka,
    },
    "kafka-python": {"consume": consume_with_kafka_python, "read": read, "drain": drain_with_kafka_python},
    "aiokafka": {"drain": lambda *arguments: asyncio.run(drain_with_aiokafka(*arguments))},
}

if __name__ == "__main__":
    VERBS[sys.argv[1]][sys.argv[2]](*sys.argv[3:])
