"""A local grid with default settings that hosts examples/retail."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support.grid import REASON, SERVERS, SPARE_NODE, Grid
from support.waiting import SECONDS_MAX

CUSTOMER, SPENDING, SHIPPING, MONTH, STOCK = (
    f"retail.v1.{name}" for name in ["Customer", "Spending", "Shipping", "Month", "Stock"]
)
EXAMPLE = "--example=retail"
PUBLISH = ["topic", "publish", "purchases", "--key-separator=\t"]
# The subscriptions of the example, without that of STOCK, which waits for Debezium's topic.
SUBSCRIPTIONS = 5
POLL_SECONDS = 0.1


def create_grid(afdg: Path, servers: list[str] = SERVERS, regions: int | None = None) -> Grid:
    return Grid(
        afdg,
        servers,
        spare=[SPARE_NODE],
        tls=False,
        regions=regions,
        kafka=True,
        node_flags=[EXAMPLE],
        pause_seconds=POLL_SECONDS,
    )


@contextlib.contextmanager
def running_grid(afdg: Path, servers: list[str] = SERVERS, regions: int | None = None) -> Iterator[Grid]:
    """Runs a grid whose subscriptions have started. No server may have panicked at the end."""
    with create_grid(afdg, servers, regions) as grid:
        wait_for_declarations(grid)
        yield grid
        grid.check_logs()


def publish(grid: Grid, lines: list[str], *options: str) -> None:
    process = grid.spawn("publish", grid.command(*PUBLISH, *options), stdin=subprocess.PIPE)
    process.communicate("".join(f"{line}\n" for line in lines), SECONDS_MAX)
    grid.finish("publish")


def import_agent(grid: Grid, agent: str, **entities: list[Any]) -> None:
    file = grid.folder / "agent.jsonl"
    file.write_text(json.dumps({"agent": agent, "entities": entities}) + "\n")
    grid.output("agent", "import", file, "--replace", REASON)


def subscription(grid: Grid, agent_type: str) -> Any:
    [found] = grid.lines("subscription", "list", "--type", agent_type)
    return found


def wait_for_declarations(grid: Grid) -> None:
    def are_running(found: list[Any]) -> bool:
        return sum(one["state"] == "running" and one["is_settled"] for one in found) >= SUBSCRIPTIONS

    grid.wait_for_newest_format()
    grid.lines("subscription", "list", until=are_running)


def wait_until_idle(grid: Grid, *filters: str) -> None:
    """Waits until all records in the topics have had their turns, or are dead letters."""

    def are_idle(found: list[Any]) -> bool:
        existing = [one for one in found if (one["type"], one["state"]) != (STOCK, "waiting")]
        return {(one["state"], one["lag"], one["pending"]) for one in existing} == {("running", 0, 0)}

    # Regions answer at different moments. Only the second listing counts all delivered records.
    for _ in range(2):
        grid.lines("subscription", "list", *filters, until=are_idle)


def wait_for_records(grid: Grid, topic: str, count: int) -> None:
    def has_records(state: Any) -> bool:
        return sum(partition.get("end_offset", 0) for partition in state["partitions"]) >= count

    grid.answer("topic", "describe", topic, until=has_records)
