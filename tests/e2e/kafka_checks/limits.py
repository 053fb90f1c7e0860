"""Full topics and stalled consumers affect nobody else."""

import contextlib
import pathlib
import re
import select
import socket
import struct
import time

from kafka_checks.grid import REASON

RECORD = {"value": 100_000 * "x"}
BACKLOG_RECORDS = 160
FETCHES_EACH = 50
# Without a limit, each stalled connection would hold a response of 4 MiB. The large form has 200 of them.
GROWTH_MIB_MAX = 512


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
