"""Malformed frames close their connection, and malformed batches get an error code."""

import contextlib
import socket
import struct

from kafka.record.util import calc_crc32c

from kafka_port.grid import memory_mib, running_grid
from kafka_port.topics import create_topic
from support import forms
from support.kafka_wire import CLASSES, Connection, batch, values

HUGE, HUGE_VARINT = b"\x7f\xff\xff\xff", b"\xff\xff\xff\xff\x07"
ROUNDS, GROWTH_MIB_MAX = 10, 32
# The version of a request, and the size of the empty fields before its first array or byte string.
FIRST_COUNTS = {
    "Produce": (3, 8),
    "Fetch": (4, 17),
    "ListOffsets": (1, 4),
    "Metadata": (1, 0),
    "OffsetCommit": (5, 8),
    "OffsetFetch": (1, 2),
    "JoinGroup": (0, 10),
    "LeaveGroup": (3, 2),
    "SyncGroup": (0, 8),
    "DescribeGroups": (0, 0),
    "CreateTopics": (2, 0),
    "DeleteTopics": (1, 0),
    "DeleteRecords": (0, 0),
    "DescribeConfigs": (1, 0),
    "AlterConfigs": (0, 0),
    "IncrementalAlterConfigs": (0, 0),
    "CreatePartitions": (0, 0),
    "OffsetDelete": (0, 2),
    "SaslAuthenticate": (0, 0),
    "DeleteGroups": (0, 0),
}


@forms.short_in_release
def test_malformed_frames_are_refused_without_memory_growth(afdg, full):
    with running_grid(afdg, full) as grid:
        create_topic(grid, "attacked", "--partitions=1")
        frames, batches = list(malformed_frames()), list(malformed_batches())
        before = memory_mib(grid.running["extension"])
        with contextlib.ExitStack() as stack:
            client = stack.enter_context(Connection(grid.broker))
            # Together, these incomplete frames announce 3 GB.
            incomplete = [stack.enter_context(Connection(grid.broker)) for _ in range(200)]
            for attacker in incomplete:
                attacker.socket.sendall(struct.pack(">i", 15 << 20) + bytes(100))
            for malformed in ROUNDS * frames:
                with Connection(grid.broker) as attacker:
                    attacker.socket.sendall(malformed)
                    assert attacker.is_closed(), malformed[:40]
            for code, records in ROUNDS * batches:
                result = client.produce("attacked", records)
                assert result.error_code == code, (code, result)
            assert client.produce("attacked", batch(bytes(20_000))).base_offset == 0
            assert values(*client.fetch("attacked", [0])) == [bytes(20_000)]
            growth = memory_mib(grid.running["extension"]) - before
            for attacker in incomplete:
                attacker.socket.shutdown(socket.SHUT_WR)
                assert attacker.is_closed()
        assert growth < GROWTH_MIB_MAX, f"the extension has grown by {growth} MiB"
        print(f"{len(frames)} frames and {len(batches)} batches, {ROUNDS} times each, cost {growth} MiB")


def frame(key, version, body):
    return struct.pack(">ihhih", 10 + len(body), key, version, 1, -1) + body


def malformed_frames():
    for name, (version, skipped) in FIRST_COUNTS.items():
        for count in [HUGE, b"\x80\0\0\0", b"\0\0\0\1"]:
            yield frame(CLASSES[f"{name}Request"].API_KEY, version, bytes(skipped) + count)
    # Wrong sizes, and other protocols.
    yield from [HUGE, b"\xff\xff\xff\xff", bytes(4), b"\0\0\0\1\0", b"GET / HTTP/1.1\r\n", b"\x16\3\1\2\0"]
    # Unknown request types and versions.
    yield from (frame(key, version, bytes(40)) for key, version in [(-1, 0), (26, 0), (1, 99), (3, -1)])
    # DeleteGroups: the number of tags, the size of a tag, the number of groups, and the size of a name.
    yield from (frame(42, 2, start + HUGE_VARINT) for start in [b"", b"\1\0", b"\0", b"\0\2"])
    # An endless number, a name that is not UTF-8, and too many topics that are really there.
    yield frame(42, 2, 20 * b"\x80")
    yield frame(3, 1, b"\0\0\0\1\0\1\xff")
    yield frame(3, 1, struct.pack(">i", 90_000) + bytes(180_000))


def malformed_batches():
    """Yields the expected error code and the batch."""
    good = batch(b"value")

    def changed(position, new, original=good):
        data = original[:position] + new + original[position + len(new) :]
        return data[:17] + struct.pack(">I", calc_crc32c(data[21:])) + data[21:]

    # Missing bytes and wrong checksums.
    yield from ((2, data) for data in [None, b"", good[:30], good[:-1], good[:-2] + b"!\0"])
    yield 10, changed(8, HUGE)
    yield 43, changed(16, b"\1")
    yield 76, changed(22, b"\7")
    # Records that are not compressed as their attributes say, and parts of transactions.
    yield from ((87, changed(22, bytes([attributes]))) for attributes in [1, 2, 3, 4, 16, 32])
    # The number of records, the size of a record, and a second batch.
    yield 87, changed(57, HUGE, changed(23, b"\x7f\xff\xff\xfe"))
    yield 87, changed(61, b"\xfe\xff\xff\xff\x0f")
    yield 87, good + good
