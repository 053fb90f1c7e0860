"""A node that has missed much of a topic."""

import random
import shutil
import time

from kafka_checks.grid import REASON

RECORD_BYTES = 10_000
NOISE = random.Random(1).randbytes(2 * RECORD_BYTES)
CATCH_UP_SECONDS_MAX = 1_500


def value(number):
    start = number % RECORD_BYTES
    return number.to_bytes(8, "big") + NOISE[start : start + RECORD_BYTES - 8]


def check(grid):
    """A node that was down while a topic grew catches up and leads."""
    size = 5 * 10**9 if grid.full else 100 * 10**6
    count = size // RECORD_BYTES
    assert shutil.disk_usage(grid.folder).free > 4 * size, f"{4 * size:,} bytes must be free; set TMPDIR"
    grid.create_topic("large", "--partitions=1")
    region = grid.partitions("large")[0]["region"]
    absent = grid.leader(region)
    grid.kill(absent)
    began = time.monotonic()
    errors = grid.produce("large", ({"value": value(number)} for number in range(count)))
    assert not errors, errors[:3]
    written = time.monotonic()
    assert grid.leader(region) != absent

    def leads():
        grid.run("region", "transfer-leader", str(region), absent, REASON)
        return grid.leader(region) == absent

    grid.start(absent)
    grid.wait(f"{absent} leads", leads, CATCH_UP_SECONDS_MAX)
    caught_up = time.monotonic()
    assert not grid.produce("large", [{"value": value(count)}])
    read = 0
    for record in grid.records("large"):
        assert (record.offset(), record.value()) == (read, value(read)), f"record {read} is wrong"
        read += 1
    assert read == count + 1, read
    files = [file for file in (grid.folder / absent / "topics").rglob("*") if file.is_file()]
    assert sum(file.stat().st_size for file in files) > size
    memory = max(node["memory_bytes"] for node in grid.json("node", "list"))
    grid.output("topic", "delete", "large", REASON)
    return (
        f"{size // 10**6:,} MB written in {written - began:.0f} s, the node led {caught_up - written:.0f} s "
        f"after its start, all read back, largest node {memory >> 20} MiB"
    )
