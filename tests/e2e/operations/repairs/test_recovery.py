"""Regions continue from a replica that lacks the last records, while Kafka clients keep running."""

from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from operations.repairs.clients import LIBRARIES, Client
from operations.repairs.grid import create_grid, lose, read, requiring_node_1
from support.grid import REASON, Grid
from support.waiting import wait_until

TOPIC = "orders"


def commit(grid: Grid, group: str, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": grid.broker, "group.id": group})
    consumer.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)
    consumer.close()


def exchange(clients: list[Client], label: str, count: int) -> list[str]:
    """Sends `count` records with each client, and waits until each client has received all of them."""
    sent = [f"{label} {client.name} {number}" for client in clients for number in range(count)]
    for number, value in enumerate(sent):
        clients[number // count].send(value)
    missing = {client.name: set(sent) for client in clients}

    def have_all() -> bool:
        for client in clients:
            missing[client.name].difference_update(client.poll())
        return not any(missing.values())

    try:
        wait_until("all records have arrived", have_all)
    except TimeoutError as error:
        raise AssertionError(f"skipped: {missing}") from error
    return sent


def lags(grid: Grid) -> list[int]:
    return [grid.json("group", "describe", group)["lag"] for group in ["behind", "ahead"]]


def test_kafka_clients_skip_nothing_after_a_recovery(afdg: Path) -> None:
    with create_grid(afdg) as grid:
        grid.repeat("topic", "create", TOPIC, "--partitions=1", REASON)
        for library in LIBRARIES:
            commit(grid, library.name, 0)
        clients = [library(grid.broker, TOPIC) for library in LIBRARIES]
        with requiring_node_1(grid):
            kept = exchange(clients, "kept", 3)
            commit(grid, "behind", len(kept) - 2)

        grid.kill("node-1")
        lost = exchange(clients, "lost", 2)
        lose(grid, "node-2", "node-3")
        grid.start("node-1")
        grid.repeat("region", "recover", "--all", "--dry-run")
        said = " ".join(grid.output("region", "recover", "1", "2", "--yes", REASON).split())
        assert f"the last records of {TOPIC} can be lost" in said and "WARNING" not in said, said
        grid.repeat("region", "recover", "--all", "--yes", REASON)

        # The position of a group whose region has lost nothing.
        commit(grid, "ahead", len(kept + lost))
        wait_until("the partition can be read", lambda: lags(grid) == [2, 0])
        assert read(grid, TOPIC, "--group=ahead") == []
        new = exchange(clients, "new", 3)
        for client in clients:
            client.close()
        assert lags(grid) == [2 + len(new), len(new)]
        assert read(grid, TOPIC, "--group=ahead") == new
        assert read(grid, TOPIC, "--group=behind") == kept[-2:] + new

        # A restart skips nothing more, and retention passes the skipped offsets.
        [before] = grid.json("topic", "describe", TOPIC)["partitions"]
        assert before["end_offset"] - before["skipped_offsets"] == len(kept + new), before
        grid.kill("node-1")
        grid.start("node-1")
        grid.repeat("topic", "publish", TOPIC, "last")
        grid.output("topic", "update", TOPIC, "--retain=1s", REASON)
        wait_until(
            "retention has deleted all records",
            lambda: (
                grid.json("topic", "describe", TOPIC)["partitions"][0]["first_offset"]
                == before["end_offset"] + 1
            ),
        )
