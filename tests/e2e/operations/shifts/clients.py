"""Stock gRPC and Kafka clients that never repeat a call, and know every answer in advance."""

import collections
import concurrent.futures
import contextlib
import json
import random
import threading
import time
from collections.abc import Callable, Iterator

import confluent_kafka
import grpc

from operations.shifts.grid import TOPIC
from support.agents import CENTS, CHANGE_SECONDS_MAX, export_balances
from support.grid import Grid
from support.waiting import SECONDS_MAX, wait_until
from support.wire import SECOND_IS_1, THIRD_IS_1, field

GRPC_CLIENTS = 4
CALL_SECONDS_MAX = 30
# Pause between two rounds of a client, which leaves CPU time to the servers.
PAUSE_SECONDS = 0.005
# Some of these sends wait in their region while their slot is shifted.
LATER = (("afdg-mode", "send"), ("afdg-delay", "2s"))


class Clients:
    """Each gRPC client has its own accounts and counter. There is one producer, and one member of a group."""

    def __init__(self, grid: Grid, agents: int) -> None:
        self.grid, self.agents = grid, agents
        self.balances = [CENTS] * agents
        self.rounds = [0] * GRPC_CLIENTS
        # The numbers of the records, by partition.
        self.produced: dict[int, list[int]] = collections.defaultdict(list)
        self.consumed: dict[int, list[int]] = collections.defaultdict(list)
        self.records_produced = self.records_consumed = 0
        # By kind of call, in seconds.
        self.longest: dict[str, float] = {}
        self._lock = threading.Lock()
        self._threads: list[concurrent.futures.Future[None]] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs all clients. Their first calls, which include connecting, don't count as waits."""
        stop, produced_all = threading.Event(), threading.Event()
        options = [("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0)]
        with (
            grpc.insecure_channel(self.grid.listen["extension"], options) as channel,
            concurrent.futures.ThreadPoolExecutor(GRPC_CLIENTS + 2) as pool,
        ):
            self._threads = [pool.submit(self._call, channel, one, stop) for one in range(GRPC_CLIENTS)]
            self._threads.append(pool.submit(self._produce, stop))
            self._threads[-1].add_done_callback(lambda _: produced_all.set())
            self._threads.append(pool.submit(self._consume, produced_all))
            try:
                self.wait_for_progress()
                self.longest.clear()
                yield
                self.wait_for_progress()
            finally:
                stop.set()
        for thread in self._threads:
            thread.result()

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        """Waits for a condition, but fails as soon as a client has failed."""

        def check() -> bool:
            for thread in self._threads:
                if thread.done():
                    thread.result()
            return condition()

        wait_until(what, check, CHANGE_SECONDS_MAX)

    def wait_for_progress(self) -> None:
        def counts() -> list[int]:
            return [*self.rounds, self.records_produced, self.records_consumed]

        before = counts()
        self.wait("all clients continue", lambda: all(map(lambda old, new: new > old + 1, before, counts())))

    def check_totals(self) -> None:
        """Compares all data with what was acknowledged. The clients must have stopped."""
        assert self.consumed == self.produced, "records are missing, repeated or out of order"
        found = sorted(export_balances(self.grid))
        assert [key for key, _ in found] == list(range(self.agents)), f"{len(found):,} accounts are exported"
        wrong = {key: (cents, self.balances[key]) for key, cents in found if cents != self.balances[key]}
        assert not wrong, f"{len(wrong)} wrong balances; found and expected: {list(wrong.items())[:10]}"
        for client, rounds in enumerate(self.rounds):
            assert self._count(f"counter.v1.Counter/{client}") == rounds, f"the sends of client {client}"
        print(
            f"{4 * sum(self.rounds):,} calls and {self.records_produced:,} records: no failure, totals exact"
        )
        print(
            "longest wait:", ", ".join(f"{kind} {wait:.2f} s" for kind, wait in sorted(self.longest.items()))
        )

    def _count(self, counter: str) -> int:
        # Waiting for the right value could miss a repeated send.
        describe = ["agent", "describe", counter, "-ojson"]
        wait_until("no send waits", lambda: json.loads(self.grid.output(*describe))["sends"] == 0)
        return int(json.loads(self.grid.output("call", counter, "Get"))["value"])

    @contextlib.contextmanager
    def _measured(self, kind: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        wait = time.monotonic() - began
        with self._lock:
            self.longest[kind] = max(wait, self.longest.get(kind, 0))

    def _call(self, channel: grpc.Channel, client: int, stop: threading.Event) -> None:
        def call(path: str, request: bytes, metadata: tuple[tuple[str, str], ...] = ()) -> bytes:
            with self._measured(path.rpartition("/")[2]):
                return bytes(channel.unary_unary(path)(request, metadata=metadata, timeout=CALL_SECONDS_MAX))

        while not stop.wait(PAUSE_SECONDS):
            payer, payee = random.sample(range(client, self.agents, GRPC_CLIENTS), 2)
            call("/bank.v1.Account/Deposit", field(1, b"%d" % payer) + SECOND_IS_1)
            call("/bank.v1.Account/Transfer", field(1, b"%d" % payer) + field(2, b"%d" % payee) + THIRD_IS_1)
            self.balances[payee] += 1
            cents = first_integer(call("/bank.v1.Account/GetBalance", field(1, b"%d" % payee)))
            assert cents == self.balances[payee], f"account {payee} has {cents}, not {self.balances[payee]}"
            call("/counter.v1.Counter/Add", field(1, b"%d" % client) + SECOND_IS_1, LATER)
            self.rounds[client] += 1

    def _produce(self, stop: threading.Event) -> None:
        settings = {"enable.idempotence": False, "retries": 0, "acks": "all", "linger.ms": 0}
        producer = confluent_kafka.Producer({"bootstrap.servers": self.grid.broker} | settings)
        partitions = len(producer.list_topics(TOPIC, SECONDS_MAX).topics[TOPIC].partitions)
        errors: list[object] = []
        while not stop.wait(PAUSE_SECONDS):
            number, partition = self.records_produced, random.randrange(partitions)
            with self._measured("Produce"):
                producer.produce(
                    TOPIC, b"%d" % number, partition=partition, on_delivery=lambda it, _: errors.append(it)
                )
                producer.flush(CALL_SECONDS_MAX)
            assert errors == [None], f"record {number} for partition {partition}: {errors}"
            errors.clear()
            self.produced[partition].append(number)
            self.records_produced += 1

    def _consume(self, produced_all: threading.Event) -> None:
        errors: list[object] = []
        settings = {
            "bootstrap.servers": self.grid.broker,
            "group.id": "counting",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "error_cb": errors.append,
        }
        with contextlib.closing(confluent_kafka.Consumer(settings)) as consumer:
            consumer.subscribe([TOPIC])
            give_up = time.monotonic() + SECONDS_MAX
            while not produced_all.is_set() or self.records_consumed < self.records_produced:
                records = consumer.consume(1_000, 0.1)
                errors.extend(record.error() for record in records if record.error())
                assert not errors, errors
                if not records:
                    assert time.monotonic() < give_up, f"no record has arrived for {SECONDS_MAX} s"
                    continue
                for record in records:
                    self.consumed[record.partition()].append(int(record.value()))
                with self._measured("OffsetCommit"):
                    committed = consumer.commit(asynchronous=False)
                assert not any(partition.error for partition in committed), committed
                self.records_consumed += len(records)
                give_up = time.monotonic() + SECONDS_MAX


def first_integer(message: bytes) -> int:
    """Decodes a protobuf message that has only a positive integer, as field 1."""
    assert message[:1] == b"\x08", f"no positive integer: {message!r}"
    return sum((byte & 0x7F) << (7 * place) for place, byte in enumerate(message[1:]))
