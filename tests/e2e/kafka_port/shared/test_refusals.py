"""One long-lived idempotent producer of each library, while topics refuse its records.

As a program, `LIBRARY BROKER` is such a producer, like Refused.java and refused.cjs. It sends a record for
each line `TOPIC KEY BYTES` of its input without waiting, and prints `KEY ok` or `KEY ERROR` for each.
The key `-` stands for none.
"""

import asyncio
import os
import queue
import subprocess
import sys
import threading

import aiokafka
import confluent_kafka
import kafka

from kafka_checks.grid import HERE, REASON
from kafka_checks.software import node_clients
from support.grid import SECONDS_MAX

BYTES_MAX = 100_000
# The errors for a full topic, for a missing key and for a large record. Without the first, a record waits.
ERRORS = {
    "java": ("PolicyViolationException", "InvalidRecordException", "RecordTooLargeException"),
    "librdkafka": ("POLICY_VIOLATION", "INVALID_RECORD", "MSG_SIZE_TOO_LARGE"),
    "kafkajs": (None, "INVALID_RECORD", "MESSAGE_TOO_LARGE"),
    # These two don't survive any permanent error, also with Kafka, so each can show only one.
    "kafka-python": (None, "InvalidRecordError", None),
    "aiokafka": (None, None, "MessageSizeTooLargeError"),
}


def check(grid):
    """A producer survives a full topic, and its records are stored once and in order."""
    for library, errors in ERRORS.items():
        check_library(grid, library, *errors)
    return f"{', '.join(ERRORS)} continue after a full topic"


def check_library(grid, library, full_error, key_error, size_error):
    full, other = f"full-{library}", f"compacted-{library}"
    grid.create_topic(full, "--partitions=1", f"--bytes-max={BYTES_MAX}")
    grid.create_topic(other, "--partitions=1", "--compact", "--batch-bytes-max=10000")
    producer = Producer(grid, library)
    assert producer.ask(full, "first", BYTES_MAX) == "ok"
    if full_error:
        assert producer.ask(full, "refused") == full_error
    else:
        before = count_postponed(grid)
        producer.send(full, "waiting")
        grid.wait(f"{library} repeats its record", lambda: count_postponed(grid) > before + 1)
    assert producer.ask(other, "beside") == "ok"

    grid.output("topic", "update", full, f"--bytes-max={10 * BYTES_MAX}", REASON)
    if not full_error:
        assert producer.receive("waiting") == "ok"
    grid.wait("the topic accepts records again", lambda: producer.ask(full, "last") == "ok")
    keys = [record.key().decode() for record in grid.records(full)]
    assert keys == (["first", "last"] if full_error else ["first", "waiting", "last"]), (library, keys)

    for error, key, size in [(key_error, "-", 1), (size_error, "large", 20_000)]:
        if error:
            assert (result := producer.ask(other, key, size)) == error, (library, result)
    if key_error and size_error:
        assert producer.ask(other, "after") == "ok"
        assert [record.key() for record in grid.records(other)] == [b"beside", b"after"]
    grid.kill_clients()


def count_postponed(grid):
    series = 'afdg_kafka_errors_total{request="Produce",error="KAFKA_STORAGE_ERROR"}'
    return sum(grid.metrics(extension).get(series, 0) for extension in grid.kafka)


class Producer:
    """The process of a producer."""

    def __init__(self, grid, library):
        command = [sys.executable, "-m", "kafka_checks.refusals", library]
        options = {"stdout": subprocess.PIPE, "cwd": HERE.parent}
        if library == "java":
            command = grid.java("-cp", grid.class_path, HERE / "Refused.java")
        elif library == "kafkajs":
            command = ["node", HERE / "refused.cjs"]
            options["env"] = os.environ | {"NODE_PATH": str(node_clients())}
        self.process = grid.spawn(library, [*command, grid.broker], **options)
        self.lines = queue.Queue()
        threading.Thread(target=lambda: list(map(self.lines.put, self.process.stdout)), daemon=True).start()

    def send(self, topic, key, size=1):
        print(topic, key, size, file=self.process.stdin, flush=True)

    def receive(self, key):
        answered, result = self.lines.get(timeout=SECONDS_MAX).split()
        assert answered == key, f"got {result} for '{answered}' instead of '{key}'"
        return result

    def ask(self, topic, key, size=1):
        self.send(topic, key, size)
        return self.receive(key)


def parse(line):
    topic, name, size = line.split()
    return (topic, name, {"key": None if name == "-" else name.encode(), "value": int(size) * b"x"})


def report(name, error=None):
    print(name, error or "ok", flush=True)


def with_librdkafka(broker):
    producer = confluent_kafka.Producer({"bootstrap.servers": broker, "enable.idempotence": True})
    for topic, name, record in map(parse, sys.stdin):
        producer.produce(topic, **record, on_delivery=lambda e, _, name=name: report(name, e and e.name()))
        producer.flush()


def with_kafka_python(broker):
    producer = kafka.KafkaProducer(bootstrap_servers=broker, enable_idempotence=True)
    for topic, name, record in map(parse, sys.stdin):
        sent = producer.send(topic, **record)
        sent.add_callback(lambda _, name=name: report(name))
        sent.add_errback(lambda error, name=name: report(name, type(error).__name__))


async def with_aiokafka(broker):
    async def send(topic, name, record):
        try:
            await producer.send_and_wait(topic, **record)
            report(name)
        except aiokafka.errors.KafkaError as error:
            report(name, type(error).__name__)

    producer = aiokafka.AIOKafkaProducer(bootstrap_servers=broker, enable_idempotence=True)
    async with producer, asyncio.TaskGroup() as tasks:
        while line := await asyncio.to_thread(sys.stdin.readline):
            tasks.create_task(send(*parse(line)))


if __name__ == "__main__":
    PRODUCERS = {
        "librdkafka": with_librdkafka,
        "kafka-python": with_kafka_python,
        "aiokafka": lambda broker: asyncio.run(with_aiokafka(broker)),
    }
    PRODUCERS[sys.argv[1]](sys.argv[2])
