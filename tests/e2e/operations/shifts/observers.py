"""Further stock clients: an idempotent producer, readers of the topic, repeated calls, listings, backups."""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import random
import subprocess
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

import confluent_kafka
import grpc
import kafka

from operations.shifts.clients import CALL_SECONDS_MAX, Clients, first_integer
from operations.shifts.grid import TOPIC
from support.agents import ACCOUNT
from support.grid import Grid
from support.waiting import SECONDS_MAX, wait_until
from support.wire import SECOND_IS_1, field

COUNTER = "counter.v1.Counter"
# Number of counters that get calls with idempotency keys.
KEYED_COUNTERS = 64
# The producer sends this many batches to a partition without waiting for an answer.
BATCHES, BATCH_RECORDS = 3, 2
UNACKNOWLEDGED_MAX = 500
# Pauses between two rounds of a client and of a command.
CLIENT_PAUSE_SECONDS, COMMAND_PAUSE_SECONDS = 0.03, 0.5


class Observers(Clients):
    """The clients of the base class, whose producer is replaced by an idempotent one, and further clients."""

    def __init__(self, grid: Grid, agents: int) -> None:
        super().__init__(grid, agents)
        self.accounts = sorted(f"{ACCOUNT}/{key}" for key in range(agents))
        # The partitions and numbers of the records that kafka-python's group has read.
        self.polled: list[tuple[int, int]] = []
        # Number of nodes that were killed.
        self.kills = 0

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs all clients. Afterwards, checks that the further readers get all records too."""
        stop, followed = threading.Event(), self.grid.folder / "followed.jsonl"
        follow = self.grid.command("topic", "read", TOPIC, "--follow", "-ojson")

        def have_caught_up() -> bool:
            assert follower.poll() is None, "'topic read --follow' has exited"
            return min(followed.read_text().count("\n"), len(self.polled)) >= self.records_produced

        with (
            followed.open("w") as output,
            subprocess.Popen(follow, stdout=output) as follower,
            concurrent.futures.ThreadPoolExecutor(4) as pool,
        ):
            works = [self._poll, self._repeat_calls, self._list, self._back_up]
            threads = [pool.submit(work, stop) for work in works]
            try:
                with super().running():
                    self._threads += threads
                    yield
                    # The base class waits until its threads end, but these must run longer.
                    del self._threads[-len(threads) :]
                wait_until("the readers have all records", lambda: threads[0].done() or have_caught_up())
            finally:
                stop.set()
                follower.kill()
        for thread in threads:
            thread.result()
        lines = map(json.loads, followed.read_text().splitlines())
        self._check_records("the command", ((line["partition"], line["value"]) for line in lines))
        self._check_records("kafka-python", self.polled)

    def _check_records(self, reader: str, records: Iterable[tuple[int, int]]) -> None:
        found = collections.defaultdict(list)
        for partition, number in records:
            found[partition].append(number)
        assert found == self.produced, f"{reader}: records are missing, repeated or out of order"

    def _produce(self, stop: threading.Event) -> None:
        errors: list[object] = []
        settings = {
            "bootstrap.servers": self.grid.broker,
            "enable.idempotence": True,
            "batch.num.messages": BATCH_RECORDS,
            "on_delivery": lambda error, _: errors.append(error) if error else None,
        }
        producer = confluent_kafka.Producer(settings)
        partitions = itertools.cycle(producer.list_topics(TOPIC, SECONDS_MAX).topics[TOPIC].partitions)
        while not stop.wait(CLIENT_PAUSE_SECONDS):
            producer.poll(0)
            assert not errors, errors[:3]
            if len(producer) < UNACKNOWLEDGED_MAX:
                partition = next(partitions)
                for _ in range(BATCHES * BATCH_RECORDS):
                    producer.produce(TOPIC, b"%d" % self.records_produced, partition=partition)
                    self.produced[partition].append(self.records_produced)
                    self.records_produced += 1
        assert producer.flush(SECONDS_MAX) == 0 and not errors, errors[:3]

    def _poll(self, stop: threading.Event) -> None:
        settings = {"group_id": "polling", "auto_offset_reset": "earliest"}
        consumer = kafka.KafkaConsumer(TOPIC, bootstrap_servers=self.grid.broker, **settings)
        with contextlib.closing(consumer):
            while not stop.wait(CLIENT_PAUSE_SECONDS):
                for batch in consumer.poll(100).values():
                    self.polled.extend((record.partition, int(record.value)) for record in batch)

    def _repeat_calls(self, stop: threading.Event) -> None:
        """Follows each call with an earlier one, which must get its first reply and add nothing."""
        options = [("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0)]
        with grpc.insecure_channel(self.grid.listen["extension"], options) as channel:

            def add(number: int) -> None:
                before, counter = divmod(number, KEYED_COUNTERS)
                request = field(1, b"keyed-%d" % counter) + SECOND_IS_1
                key = [("afdg-idempotency-key", str(number))]
                reply = channel.unary_unary(f"/{COUNTER}/Add")(request, CALL_SECONDS_MAX, key)
                assert first_integer(reply) == before + 1, f"call {number} has returned {reply!r}"

            calls = 0
            while not stop.wait(CLIENT_PAUSE_SECONDS):
                add(calls)
                calls += 1
                add(random.randrange(calls))
            # Each counter's first call is repeated after all shifts, and a new call shows its value.
            for number in [*range(min(calls, KEYED_COUNTERS)), *range(calls, calls + KEYED_COUNTERS)]:
                add(number)

    def _list(self, stop: threading.Event) -> None:
        while not stop.wait(COMMAND_PAUSE_SECONDS):
            for options in [[], ["--where=balance > 0"]]:
                table = self.grid.output("agent", "list", "--type", ACCOUNT, "--limit=0", *options)
                listed = [word for word in table.split() if word.startswith(ACCOUNT)]
                assert sorted(listed) == self.accounts, f"{len(listed)} accounts are listed with {options}"
            self._check_export(self._from_snapshot("agent", "export", "--type", ACCOUNT))

    def _back_up(self, stop: threading.Event) -> None:
        def without_grid(*arguments: str | Path) -> str:
            return subprocess.check_output([self.grid.afdg, *arguments], text=True, timeout=SECONDS_MAX)

        location, backups = self.grid.folder / "backups", 0
        while not stop.wait(COMMAND_PAUSE_SECONDS):
            with self._measured("backup"):
                self._from_snapshot("backup", "create", location)
            without_grid("backup", "verify", location)
            self._check_export(without_grid("agent", "export", "--type", ACCOUNT, "--location", location))
            backups += 1
        print(f"{backups} backups are verified")

    def _from_snapshot(self, *arguments: str | Path) -> str:
        """Runs a command, and repeats it only if a node that was killed meanwhile has lost its snapshot."""
        kills, done = self.kills, self.grid.execute(*arguments)
        if done.returncode != 0 and self.kills > kills and "its node has restarted" in done.stderr:
            done = self.grid.execute(*arguments)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return str(done.stdout)

    def _check_export(self, lines: str) -> None:
        exported = [json.loads(line)["agent"] for line in lines.splitlines()]
        assert sorted(exported) == self.accounts, f"{len(exported)} accounts are exported"
