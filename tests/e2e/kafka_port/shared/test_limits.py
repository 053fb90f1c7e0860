"""Full topics and backlogs affect nobody else."""

import collections
import contextlib

from confluent_kafka import Consumer, TopicPartition

from kafka_port.clients import start_client
from kafka_port.grid import running_grid, wait_for_metric
from kafka_port.topics import create_topic, describe_partitions, produce_all, read_all
from support.grid import REASON
from support.waiting import SECONDS_MAX

RECORD = {"value": 100_000 * "x"}
PARTITIONS = 64


def test_a_full_topic_refuses_records(grid):
    """A full topic says so, keeps its records, and accepts more when it may."""
    create_topic(grid, "small", "--partitions=1", "--bytes-max=250000")
    accepted = 0
    while not (errors := produce_all(grid, "small", [RECORD])):
        accepted += 1
        assert accepted <= 3, "the topic has exceeded its limit"
    assert accepted >= 2 and errors[0].name() == "POLICY_VIOLATION", (accepted, errors)
    refused = grid.execute("topic", "publish", "small", RECORD["value"])
    assert refused.returncode != 0 and "full" in refused.stderr, refused.stderr
    java = start_client(grid, "java", "produce", "small", 1_000, 0)
    assert java.wait() != 0
    name, _ = grid.running.popitem()
    assert "full" in grid.log(name)
    grid.output("topic", "update", "small", "--bytes-max=1000000", REASON)
    grid.wait("the topic accepts records again", lambda: not produce_all(grid, "small", [RECORD]))
    assert sum(len(record) == len(RECORD["value"]) for record in read_all(grid, "small")) == accepted + 1
    size = describe_partitions(grid, "small")[0]["stored_bytes"]
    assert size > (accepted + 1) * len(RECORD["value"]), size
    metrics = {"first_offset": 0, "end_offset": accepted + 1, "bytes": size, "limit_bytes": 1_000_000}
    for name, value in metrics.items():
        wait_for_metric(grid, f"afdg_partition_{name}", 'topic="small",partition="0"', value)


def test_small_records_do_not_wait_for_the_backlog_of_another_topic(grid, full):
    results = [read_beside_backlog(grid)]
    if full:
        with running_grid(grid.afdg, full=True, regions=PARTITIONS) as large:
            results.append(read_beside_backlog(large))
    print("; ".join(results))


def read_beside_backlog(grid):
    topics, partitions = {"deep": (12, 20_000), "shallow": (1, 10)}, range(PARTITIONS)
    for topic, (count, size) in topics.items():
        create_topic(grid, topic, f"--partitions={PARTITIONS}")
        records = [{"partition": index, "value": size * "x"} for index in count * list(partitions)]
        assert not produce_all(grid, topic, records, {"batch.num.messages": 1})
    settings = {"bootstrap.servers": grid.broker, "group.id": "unused", "enable.auto.commit": False}
    settings |= {"fetch.max.bytes": 50_000, "message.max.bytes": 50_000}
    with contextlib.closing(Consumer(settings)) as consumer:
        leaders = {
            topic: consumer.list_topics(topic, SECONDS_MAX).topics[topic].partitions for topic in topics
        }
        consumer.assign([TopicPartition(topic, index, 0) for topic in topics for index in partitions])
        # The connections to the extensions begin at different times, so each is judged alone.
        read, waits = collections.Counter(), []
        while len(waits) < PARTITIONS:
            record = consumer.poll(SECONDS_MAX)
            assert record is not None and not record.error(), record and record.error()
            leader = leaders[record.topic()][record.partition()].leader
            if record.topic() == "deep":
                read[leader] += 1
            else:
                waits.append(read[leader])
    # A response has room for two records of the backlog, and a region's part of it for none.
    assert max(waits) <= 12 * 2, waits
    return f"with {grid.regions} regions, small records came after at most {max(waits)} large ones"
