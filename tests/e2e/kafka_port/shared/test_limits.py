"""Full topics, backlogs and stalled consumers affect nobody else."""

import collections
import contextlib
import pathlib
import re
import select
import socket
import struct
import time

from confluent_kafka import Consumer, TopicPartition

from kafka_checks.grid import REASON, KafkaGrid
from support.grid import SECONDS_MAX

RECORD = {"value": 100_000 * "x"}
BACKLOG_RECORDS = 160
FETCHES_EACH = 50
# Without a limit, each stalled connection would hold a response of 4 MiB. The large form has 200 of them.
GROWTH_MIB_MAX = 512
PARTITIONS = 64


def check_full_topic(grid):
    """A full topic says so, keeps its records, and accepts more when it may."""
    grid.create_topic("small", "--partitions=1", "--bytes-max=250000")
    accepted = 0
    while not (errors := grid.produce("small", [RECORD])):
        accepted += 1
        assert accepted <= 3, "the topic has exceeded its limit"
    assert accepted >= 2 and errors[0].name() == "POLICY_VIOLATION", (accepted, errors)
    refused = grid.execute("topic", "publish", "small", RECORD["value"])
    assert refused.returncode != 0 and "full" in refused.stderr, refused.stderr
    java = grid.client("java", "produce", "small", 1_000, 0)
    assert java.wait() != 0
    name, _ = grid.clients.popitem()
    assert "full" in grid.log(name)
    grid.output("topic", "update", "small", "--bytes-max=1000000", REASON)
    grid.wait("the topic accepts records again", lambda: not grid.produce("small", [RECORD]))
    assert sum(len(record) == len(RECORD["value"]) for record in grid.records("small")) == accepted + 1
    size = grid.partitions("small")[0]["stored_bytes"]
    assert size > (accepted + 1) * len(RECORD["value"]), size
    metrics = {"first_offset": 0, "end_offset": accepted + 1, "bytes": size, "limit_bytes": 1_000_000}
    for name, value in metrics.items():
        grid.wait_for_metric(f"afdg_partition_{name}", 'topic="small",partition="0"', value)
    return "librdkafka, Java and afdg are refused until the limit is raised"


def check_fair_fetch(grid):
    """Small records don't wait for the backlog of another topic."""
    results = [read_beside_backlog(grid)]
    if grid.full:
        with KafkaGrid(grid.afdg, full=True, regions=PARTITIONS) as large:
            results.append(read_beside_backlog(large))
    return "; ".join(results)


def read_beside_backlog(grid):
    topics, partitions = {"deep": (12, 20_000), "shallow": (1, 10)}, range(PARTITIONS)
    for topic, (count, size) in topics.items():
        grid.create_topic(topic, f"--partitions={PARTITIONS}")
        records = [{"partition": index, "value": size * "x"} for index in count * list(partitions)]
        assert not grid.produce(topic, records, {"batch.num.messages": 1})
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


def check_stalled_consumers(grid):
    """Consumers that stop reading their sockets block nobody else."""
    grid.create_topic("backlog", "--partitions=1")

    def work(records):
        began = time.monotonic()
        assert not grid.produce("backlog", BACKLOG_RECORDS * [RECORD])
        assert sum(1 for _ in grid.records("backlog")) == records
        grid.output("call", "counter.v1.Counter/one", "Add", '{"delta":1}')
        return time.monotonic() - began

    alone = work(BACKLOG_RECORDS)
    before = memory_mib(grid.running["extension"])
    with contextlib.ExitStack() as stack:
        address = tuple(grid.broker.split(":"))
        count = 200 if grid.full else 32
        stalled = [stack.enter_context(socket.create_connection(address)) for _ in range(count)]
        for connection in stalled:
            connection.sendall(FETCHES_EACH * fetch_request(b"backlog"))
        grid.wait("all have a response", lambda: len(select.select(stalled, [], [], 0)[0]) == len(stalled))
        sizes = [int.from_bytes(connection.recv(4), "big") for connection in stalled]
        assert max(sizes) > len(RECORD["value"]), f"the responses have no records: {sizes}"
        beside = work(2 * BACKLOG_RECORDS)
        growth = memory_mib(grid.running["extension"]) - before
    assert growth < GROWTH_MIB_MAX, f"the extension has grown by {growth} MiB"
    return f"work took {alone:.1f} s alone, {beside:.1f} s beside {len(stalled)} that hold {growth} MiB"


def fetch_request(topic):
    """Returns a Fetch of version 4 for all records of partition 0."""
    bytes_max = 50 << 20
    header = struct.pack(">hhih", 1, 4, 0, -1)
    limits = struct.pack(">iiiib", -1, 500, 1, bytes_max, 0)
    topics = struct.pack(">ih", 1, len(topic)) + topic + struct.pack(">iiqi", 1, 0, 0, bytes_max)
    return struct.pack(">i", len(header + limits + topics)) + header + limits + topics


def memory_mib(process):
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(r"VmRSS:\s*(\d+)", status)[1]) >> 10
