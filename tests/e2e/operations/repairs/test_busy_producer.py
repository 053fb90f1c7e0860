"""Regions are recovered while an idempotent producer has batches in flight."""

import concurrent.futures
import threading
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from repairs.grid import REASON, RepairGrid
from support.grid import SECONDS_MAX, wait_until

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


def check(afdg: Path) -> None:
    acknowledged: list[int] = []
    stop = threading.Event()
    with RepairGrid(afdg) as grid, concurrent.futures.ThreadPoolExecutor(1) as threads:
        grid.until("topic", "create", TOPIC, f"--partitions={PARTITIONS}", REASON)
        producing = threads.submit(produce, grid.kafka["extension"], acknowledged, stop)

        def wait_for_more() -> None:
            wanted = len(acknowledged) + 3 * UNACKNOWLEDGED_MAX
            wait_until("records are acknowledged", lambda: producing.done() or len(acknowledged) >= wanted)

        try:
            wait_for_more()
            grid.kill("node-1")
            wait_for_more()
            grid.lose("node-2", "node-3")
            grid.start("node-1")
            grid.until("region", "recover", "--all", "--yes", REASON)
            before = len(acknowledged)
            wait_for_more()
        finally:
            stop.set()
        producing.result()
        stored = [grid.read(TOPIC, f"--partition={partition}") for partition in range(PARTITIONS)]
        assert all(values == sorted(set(values)) for values in stored), "repeated or out of order"
        missing = set(acknowledged[before:]).difference(*stored)
        assert not missing, f"acknowledged after the recovery: {sorted(missing)}"
