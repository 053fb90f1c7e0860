"""Stalled consumers affect nobody else."""

import contextlib
import select
import socket
import struct
import time

from kafka_port.grid import memory_mib, running_grid
from kafka_port.topics import create_topic, produce_all, read_all
from support import forms

RECORD = {"value": 100_000 * "x"}
BACKLOG_RECORDS = 160
FETCHES_EACH = 50
# Without a limit, each stalled connection would hold a response of 4 MiB. The large form has 200 of them.
GROWTH_MIB_MAX = 512


@forms.short_in_release
def test_consumers_that_stop_reading_block_nobody_else(afdg, full):
    with running_grid(afdg, full) as grid:
        create_topic(grid, "backlog", "--partitions=1")

        def work(records):
            began = time.monotonic()
            assert not produce_all(grid, "backlog", BACKLOG_RECORDS * [RECORD])
            assert sum(1 for _ in read_all(grid, "backlog")) == records
            grid.output("call", "counter.v1.Counter/one", "Add", '{"delta":1}')
            return time.monotonic() - began

        alone = work(BACKLOG_RECORDS)
        before = memory_mib(grid.running["extension"])
        with contextlib.ExitStack() as stack:
            address = tuple(grid.broker.split(":"))
            count = 200 if full else 32
            stalled = [stack.enter_context(socket.create_connection(address)) for _ in range(count)]
            for connection in stalled:
                connection.sendall(FETCHES_EACH * fetch_request(b"backlog"))
            grid.wait(
                "all have a response", lambda: len(select.select(stalled, [], [], 0)[0]) == len(stalled)
            )
            sizes = [int.from_bytes(connection.recv(4), "big") for connection in stalled]
            assert max(sizes) > len(RECORD["value"]), f"the responses have no records: {sizes}"
            beside = work(2 * BACKLOG_RECORDS)
            growth = memory_mib(grid.running["extension"]) - before
        assert growth < GROWTH_MIB_MAX, f"the extension has grown by {growth} MiB"
        print(f"work took {alone:.1f} s alone, {beside:.1f} s beside {len(stalled)} that hold {growth} MiB")


def fetch_request(topic):
    """Returns a Fetch of version 4 for all records of partition 0."""
    bytes_max = 50 << 20
    header = struct.pack(">hhih", 1, 4, 0, -1)
    limits = struct.pack(">iiiib", -1, 500, 1, bytes_max, 0)
    topics = struct.pack(">ih", 1, len(topic)) + topic + struct.pack(">iiqi", 1, 0, 0, bytes_max)
    return struct.pack(">i", len(header + limits + topics)) + header + limits + topics
