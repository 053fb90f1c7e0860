"""Compaction keeps a topic small."""

import contextlib

from kafka_port.grid import running_grid
from kafka_port.topics import create_topic, describe_partitions, produce_all, read_all
from support.forms import only_full

OVERWRITES, KEYS, BYTES_MAX = 1_000_000, 1_000, 32 << 20


@only_full
def test_a_million_overwrites_leave_little_data(afdg, full):
    """A million overwrites of 1,000 keys leave less than 32 MiB, in 1 and in 64 partitions."""
    with running_grid(afdg, full) as grid:
        # 64 is the default of a default cluster. The default of this grid is 3.
        print("; ".join(overwrite(grid, partitions) for partitions in [1, 64]))


def overwrite(grid, partitions):
    topic = f"overwritten-{partitions}"
    files_before = {*segment_files(grid)}
    create_topic(grid, topic, "--compact", f"--partitions={partitions}")
    records = ({"key": str(number % KEYS), "value": f"{number:0100}"} for number in range(OVERWRITES))
    assert not produce_all(grid, topic, records)
    sizes = {}

    def is_small():
        sizes.clear()
        sizes["stored"] = sum(partition["stored_bytes"] for partition in describe_partitions(grid, topic))
        for file in {*segment_files(grid)} - files_before:
            node = file.relative_to(grid.folder).parts[0]
            with contextlib.suppress(FileNotFoundError):
                sizes[node] = sizes.get(node, 0) + file.stat().st_size
        return max(sizes.values()) < BYTES_MAX

    # Checked first, because compaction may remove all files.
    is_small()
    assert len(sizes) == 4, f"the segment files of three nodes were not found: {sizes}"
    grid.wait(f"{topic} is small", is_small, 300)
    newest = {int(record.key()): int(record.value()) for record in read_all(grid, topic)}
    assert newest == {key: OVERWRITES - KEYS + key for key in range(KEYS)}
    stored, on_disk = sizes.pop("stored") / 2**20, max(sizes.values(), default=0) / 2**20
    return f"{partitions} partitions: {stored:.1f} MiB stored, {on_disk:.1f} MiB in files"


def segment_files(grid):
    return grid.folder.glob("node-*/topics/*/*")
