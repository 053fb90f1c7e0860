"""A node that has missed much of a topic."""

import random
import shutil
import time

from kafka_port.grid import leader_of, running_grid
from kafka_port.topics import create_topic, describe_partitions, produce_all, read_all
from support import forms
from support.grid import REASON

RECORD_BYTES = 10_000
NOISE = random.Random(1).randbytes(2 * RECORD_BYTES)
CATCH_UP_SECONDS_MAX = 1_500


def value(number):
    start = number % RECORD_BYTES
    return number.to_bytes(8, "big") + NOISE[start : start + RECORD_BYTES - 8]


@forms.short_in_release
def test_a_node_that_was_down_while_a_topic_grew_catches_up_and_leads(afdg, full):
    with running_grid(afdg, full) as grid:
        size = 5 * 10**9 if full else 100 * 10**6
        count = size // RECORD_BYTES
        assert shutil.disk_usage(grid.folder).free > 4 * size, f"{4 * size:,} bytes must be free; set TMPDIR"
        create_topic(grid, "large", "--partitions=1")
        region = describe_partitions(grid, "large")[0]["region"]
        absent = leader_of(grid, region)
        grid.kill(absent)
        began = time.monotonic()
        errors = produce_all(grid, "large", ({"value": value(number)} for number in range(count)))
        assert not errors, errors[:3]
        written = time.monotonic()
        assert leader_of(grid, region) != absent

        def leads():
            grid.run("region", "transfer-leader", str(region), absent, REASON)
            return leader_of(grid, region) == absent

        grid.start(absent)
        grid.wait(f"{absent} leads", leads, CATCH_UP_SECONDS_MAX)
        caught_up = time.monotonic()
        assert not produce_all(grid, "large", [{"value": value(count)}])
        read = 0
        for record in read_all(grid, "large"):
            assert (record.offset(), record.value()) == (read, value(read)), f"record {read} is wrong"
            read += 1
        assert read == count + 1, read
        files = [file for file in (grid.folder / absent / "topics").rglob("*") if file.is_file()]
        assert sum(file.stat().st_size for file in files) > size
        memory = max(node["memory_bytes"] for node in grid.answer("node", "list"))
        grid.output("topic", "delete", "large", REASON)
        print(
            f"{size // 10**6:,} MB written in {written - began:.0f} s, "
            f"the node led {caught_up - written:.0f} s after its start, "
            f"all read back, largest node {memory >> 20} MiB"
        )
