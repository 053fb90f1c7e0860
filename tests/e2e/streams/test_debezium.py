"""Debezium's changes drive a projection. Killed Connect workers repeat changes, which must not count."""

import collections
import concurrent.futures
import contextlib
import random
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from connect_cases.databases import Postgres
from connect_cases.supervisor import Supervisor
from connect_cases.workers import Workers

from streams.grid import STOCK, running_grid, wait_until_idle
from support import forms, tools
from support.agents import last_items
from support.grid import Grid
from support.ledger import assert_equal

CONNECTOR, TOPIC, ID_HEADER = "postgres-stock", "postgres.public.stock", "__lsn"
PRODUCTS = [f"product-{number}" for number in range(50)]
# This row changes while the connector starts. Its first change then has the same LSN as the snapshot.
BUSY = "busy"
FIRST_UNITS = 1_000_000
CHANGES_PER_TRANSACTION = 20
PAUSE_SECONDS = 0.02
# A kill directly after a commit of the connector's position repeats nothing.
KILLS_MIN, KILLS_MAX = 2, 6


@forms.long
def test_repeated_changes_count_once(afdg: Path) -> None:
    with running_grid(afdg) as grid:
        print(check(grid))


def check(grid: Grid) -> str:
    with Supervisor(grid.folder) as supervisor:
        database = Postgres(supervisor, tools.postgres())
        table, connector, kills = Table(database), Connector(grid, supervisor, database), 0
        with repeating(table.count_down):
            connector.create()
        table.begin_at(next(row["units"] for row in connector.rows()[None] if row["product"] == BUSY))
        grid.lines(
            "subscription", "list", "--type", STOCK, until=lambda found: found[0]["state"] == "running"
        )
        with repeating(table.change_at_random):
            while kills < KILLS_MIN or not connector.repeats():
                assert kills < KILLS_MAX, f"{kills} kills have repeated no change"
                connector.kill_its_worker()
                kills += 1
        changes = sum(level["changes"] for level in table.levels.values())
        connector.wait("the topic has all changes", lambda: connector.changes() >= changes)
        assert connector.changes() == changes, f"the topic has {connector.changes()} of {changes} changes"
        repeats = connector.repeats()
    wait_until_idle(grid)
    assert_equal(STOCK, last_items(grid, STOCK, "level"), table.levels)
    assert grid.lines("dead-letter", "list") == []
    return f"{changes:,} changes, {repeats:,} repeated by {kills} kills"


class Table:
    """The table `stock`. `levels` is what the projection must store."""

    def __init__(self, database: Postgres) -> None:
        self._sql = database.sql
        self.levels = {key: {"units": FIRST_UNITS, "removed": 0, "changes": 1} for key in [BUSY, *PRODUCTS]}
        self._sql("create table stock (product text primary key, units integer not null)")
        self._sql("insert into stock values " + ",".join(f"('{key}', {FIRST_UNITS})" for key in self.levels))

    def count_down(self) -> None:
        self._sql(
            10 * f"update stock set units = units - 1 where product = '{BUSY}'; select pg_sleep(0.01);\n"
        )

    def begin_at(self, snapshot_units: int) -> None:
        """Counts the changes of the busy row that have followed the snapshot."""
        units = int(self._sql(f"select units from stock where product = '{BUSY}'"))
        assert units < snapshot_units < FIRST_UNITS, "the row has not changed around the snapshot"
        removed = snapshot_units - units
        self.levels[BUSY] = {"units": units, "removed": removed, "changes": 1 + removed}

    def change_at_random(self) -> None:
        """Runs one transaction. It changes some rows repeatedly, and deletes one, which keeps its level."""
        statements = []
        for product in random.choices(PRODUCTS, k=CHANGES_PER_TRANSACTION):
            # With few values, different changes often have the same record, apart from the header.
            level, units = self.levels[product], random.randrange(4)
            level["removed"] += max(0, level["units"] - units)
            level["changes"] += 1
            level["units"] = units
            update = f"on conflict (product) do update set units = {units}"
            statements.append(f"insert into stock values ('{product}', {units}) {update}")
        statements.append(f"delete from stock where product = '{random.choice(PRODUCTS)}'")
        self._sql(";\n".join(["begin", *statements, "commit"]))


class Connector:
    """The shipped connector on two workers, and its topic."""

    def __init__(self, grid: Grid, supervisor: Supervisor, database: Postgres) -> None:
        self._grid, self._supervisor = grid, supervisor
        self._workers = Workers(supervisor, tools.kafka_3(), 2 * [grid.broker], database.variables())
        self._workers.wait_until_ready()

    def create(self) -> None:
        """Returns once a crash can't repeat the snapshot. The rows of a second one would count again."""

        def is_streaming() -> bool:
            offsets = self._workers.request("GET", f"connectors/{CONNECTOR}/offsets")["offsets"]
            return any(not one["offset"].get("snapshot") for one in offsets)

        self._workers.create(CONNECTOR, self._workers.running[0])
        self.wait("the connector has committed the end of its snapshot", is_streaming)

    def kill_its_worker(self) -> None:
        """Returns after the other worker has published new changes."""
        workers = self._workers
        for stopped in set(workers.addresses) - set(workers.running):
            workers.start(stopped)
        workers.wait_until_ready()
        self._wait_for_new_changes()
        while not (worker := workers.worker_of(CONNECTOR)):
            workers.wait_for_tasks(CONNECTOR)
        workers.kill(worker)
        workers.wait_for_tasks(CONNECTOR)
        self._wait_for_new_changes()

    def rows(self) -> dict[Any, list[Any]]:
        """Returns the topic's rows by their key and id. Those of the snapshot have `None` instead."""
        found = collections.defaultdict(list)
        for record in self._grid.lines("topic", "read", TOPIC):
            change = {header["name"]: header["value"] for header in record["headers"]}.get(ID_HEADER)
            found[(record["key"], change) if change else None].append(record["value"])
        return found

    def changes(self) -> int:
        rows = self.rows()
        return len(rows.pop(None)) + len(rows)

    def repeats(self) -> int:
        return sum(len(rows) - 1 for change, rows in self.rows().items() if change)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        """Waits for a condition, but fails as soon as the task has failed."""
        self._supervisor.wait(what, lambda: self._workers.worker_of(CONNECTOR) and condition())

    def _wait_for_new_changes(self) -> None:
        before = self.changes()
        self.wait("the topic has new changes", lambda: self.changes() > before)


@contextlib.contextmanager
def repeating(action: Callable[[], None]) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(PAUSE_SECONDS):
            action()

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        thread = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            thread.result()
