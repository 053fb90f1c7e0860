"""Lists the metrics of a grid's servers, with their types and labels."""

import re
from collections.abc import Iterator

from compatibility.grid import connect_kafka
from support.grid import Grid
from support.kafka_wire import batch

# One metric of each kind that a scrape can lack, because it is measured in the background or with a timeout.
LATE = [
    "extension afdg_group_lag_records",
    "extension afdg_kafka_closed_connections_total",
    "region-node afdg_partition_limit_bytes",
    "region-node afdg_region_dead_letters",
    "region-node afdg_region_follower_lag_entries",
]


def collect(grid: Grid, topic: str) -> set[str]:
    """The grid must have had calls, errors, records and groups, since a metric appears only with a value."""
    with connect_kafka(grid) as kafka:
        assert kafka.produce(topic, batch(b"lost"), index=99).error_code != 0
        # A frame with a negative size.
        kafka.socket.sendall(b"\xff\xff\xff\xff")
        assert kafka.is_closed()

    lines: set[str] = set()

    def scrape() -> None:
        for server in grid.commands:
            role = "region-node" if server.startswith("node") else server
            lines.update(f"metric {role} {line}" for line in of_page(grid.metrics_page(server)))

    for metric in LATE:

        def is_seen(line: str = f"metric {metric}") -> bool:
            if line not in lines:
                scrape()
            return line in lines

        grid.wait(f"a scrape has the metric of the {metric}", is_seen)
    return lines


def of_page(page: str) -> Iterator[str]:
    for name, kind in re.findall(r"^# TYPE (\w+) (\w+)", page, re.MULTILINE):
        yield f"{name}: {kind}"
    for name, labels in re.findall(r"^(\w+)(\{.*\})? ", page, re.MULTILINE):
        yield name
        yield from (f"{name}: label {label}" for label in re.findall(r'(\w+)="[^"]*"', labels))
