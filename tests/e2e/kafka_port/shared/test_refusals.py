"""One long-lived idempotent producer of each library, while topics refuse its records."""

import queue
import subprocess
import sys
import threading

import pytest

from kafka_port.clients import HERE, java_command
from kafka_port.topics import create_topic, read_all
from support.grid import REASON
from support.waiting import SECONDS_MAX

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


@pytest.mark.parametrize("library", ERRORS)
def test_a_producer_survives_a_full_topic(grid, library):
    """Its records are stored once and in order."""
    full_error, key_error, size_error = ERRORS[library]
    full, other = f"full-{library}", f"compacted-{library}"
    create_topic(grid, full, "--partitions=1", f"--bytes-max={BYTES_MAX}")
    create_topic(grid, other, "--partitions=1", "--compact", "--batch-bytes-max=10000")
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
    keys = [record.key().decode() for record in read_all(grid, full)]
    assert keys == (["first", "last"] if full_error else ["first", "waiting", "last"]), (library, keys)

    for error, key, size in [(key_error, "-", 1), (size_error, "large", 20_000)]:
        if error:
            assert (result := producer.ask(other, key, size)) == error, (library, result)
    if key_error and size_error:
        assert producer.ask(other, "after") == "ok"
        assert [record.key() for record in read_all(grid, other)] == [b"beside", b"after"]
    grid.kill(library)


def count_postponed(grid):
    series = 'afdg_kafka_errors_total{request="Produce",error="KAFKA_STORAGE_ERROR"}'
    return sum(grid.metrics(extension).get(series, 0) for extension in grid.kafka)


class Producer:
    """The process of a producer."""

    def __init__(self, grid, library):
        command = [sys.executable, "-m", "kafka_port.refused", library]
        if library == "java":
            command = java_command(grid, "Refused")
        elif library == "kafkajs":
            command = ["node", HERE / "refused.cjs"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = grid.spawn(library, [*command, grid.broker], cwd=HERE.parent, **pipes)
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
