"""Regions are recovered while an idempotent producer has batches in flight."""

import concurrent.futures
import threading
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer

from operations.repairs.grid import create_grid, lose, read
from support.grid import REASON
from support.waiting import SECONDS_MAX, wait_until

TOPIC = "orders"
PARTITIONS = 3
UNACKNOWLEDGED_MAX = 100


def produce(broker: str, acknowledged: list[int], stop: threading.Event) -> None:
    """Sends ascending numbers in small batches. Fails if the grid refuses one."""
    errors: list[object] = []

    def note(error: object, record: Any) -> None:
        if error:
            errors.append(error)
        else:
            acknowledged.append(int(record.value()))

    settings = {"bootstrap.servers": broker, "enable.idempotence": True, "reconnect.backoff.max.ms": 500}
    producer, number = Producer(settings | {"batch.num.messages": 3, "on_delivery": note}), 0
    while not stop.is_set():
        while len(producer) < UNACKNOWLEDGED_MAX:
            producer.produce(TOPIC, str(number), partition=number % PARTITIONS)
            number += 1
        producer.poll(0.01)
    assert producer.flush(SECONDS_MAX) == 0 and not errors, errors[:3]


@pytest.mark.release
def test_all_that_is_acknowledged_after_a_recovery_under_load_is_stored(afdg: Path) -> None:
    acknowledged: list[int] = []
    stop = threading.Event()
    with create_grid(afdg) as grid, concurrent.futures.ThreadPoolExecutor(1) as threads:
        grid.repeat("topic", "create", TOPIC, f"--partitions={PARTITIONS}", REASON)
        producing = threads.submit(produce, grid.broker, acknowledged, stop)

        def wait_for_more() -> None:
            wanted = len(acknowledged) + 3 * UNACKNOWLEDGED_MAX
            wait_until("records are acknowledged", lambda: producing.done() or len(acknowledged) >= wanted)

        try:
            wait_for_more()
            grid.kill("node-1")
            wait_for_more()
            lose(grid, "node-2", "node-3")
            grid.start("node-1")
            grid.repeat("region", "recover", "--all", "--yes", REASON)
            before = len(acknowledged)
            wait_for_more()
        finally:
            stop.set()
        producing.result()
        stored = [read(grid, TOPIC, f"--partition={partition}") for partition in range(PARTITIONS)]
        assert all(values == sorted(set(values)) for values in stored), "repeated or out of order"
        missing = set(acknowledged[before:]).difference(*stored)
        assert not missing, f"acknowledged after the recovery: {sorted(missing)}"
