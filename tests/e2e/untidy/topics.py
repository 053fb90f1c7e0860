"""Writes topics with librdkafka, and queries them."""

import json
import uuid
from decimal import Decimal

from confluent_kafka import Producer

from support.grid import REASON
from support.waiting import SECONDS_MAX

# Compaction and the removal of tombstones begin after seconds.
HASTY = ["--compact", "--compact-after=1s", "--compact-within=1s", "--retain-tombstones=1s"]


def create(grid, *options, name=None, partitions=1):
    """Creates a topic, and returns its name."""
    name = name or f"t{uuid.uuid4().hex[:12]}"
    grid.output("topic", "create", name, f"--partitions={partitions}", *options, REASON)
    return name


def produce(grid, topic, records, **settings):
    """A record is a value, a key with a value, or the arguments of `Producer.produce`."""
    errors = []
    defaults = {"bootstrap.servers": grid.broker, "enable.idempotence": True}
    producer = Producer(
        defaults | settings | {"on_delivery": lambda error, _: error and errors.append(error)}
    )
    # Without this, librdkafka looks for the topic only after a second.
    producer.list_topics(topic, SECONDS_MAX)
    for record in records:
        if not isinstance(record, dict):
            record = (
                {"key": record[0], "value": record[1]} if isinstance(record, tuple) else {"value": record}
            )
        producer.produce(topic, **record)
    assert producer.flush(SECONDS_MAX) == 0 and not errors, errors


def filled(grid, records, *options):
    topic = create(grid, *options)
    produce(grid, topic, records)
    return topic


def parse_rows(text):
    return [tuple(json.loads(line, parse_float=Decimal).values()) for line in text.splitlines()]


def ask(grid, query, *options):
    """Returns the rows of a query, and its warnings in one line."""
    done = grid.execute("sql", query, "-ojson", *options)
    assert done.returncode == 0, f"{query}: {done.stderr}"
    return parse_rows(done.stdout), " ".join(done.stderr.split())


def rows(grid, query, *options):
    return ask(grid, query, *options)[0]


def wait_for_rows(grid, query, expected):
    """Repeats the query, which may fail while its table lacks columns."""
    grid.repeat("sql", query, "-ojson", until=lambda text: parse_rows(text) == expected)


def wait_for_delivery(grid, agent_type, topic):
    """Waits until the records of the topic have had their turns, or are dead letters."""

    def is_idle(found):
        states = [(one["state"], one["lag"], one["pending"]) for one in found if one["topic"] == topic]
        return states == [("running", 0, 0)]

    # Regions answer at different moments. Only the second listing counts all delivered records.
    for _ in range(2):
        grid.lines("subscription", "list", "--type", agent_type, until=is_idle)
