"""Purchases give exact totals in both languages, while workers and leaders are killed."""

import concurrent.futures
import contextlib
import itertools
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
from typing import Any

from support import forms
from support.agents import last_items
from support.grid import NODES, Grid
from support.ledger import Ledger, Purchase, Totals, assert_equal, by_customer, totals_of
from workers.client import Client
from workers.grid import (
    check_nothing_is_left,
    create_grid,
    metric,
    send_to_all,
    some_leader,
    wait_until_ready,
    workers_of,
)
from workers.project import LANGUAGES, Project

PROGRAMS = ["bank.py", "bank.ts"]
IN_FLIGHT = 32
SMALL_PURCHASES = 450
REPEATED = "afdg_worker_repeated_turns_total"


@forms.short_in_release
def test_purchases_give_exact_totals_while_workers_and_leaders_are_killed(
    afdg: Path, full: bool, scratch: Path
) -> None:
    project = Project(afdg, scratch / "project", *PROGRAMS)
    ledger = Ledger.load(afdg, full)
    ledger = ledger if full else Ledger(ledger.lines[:SMALL_PURCHASES])
    worker_kills, leader_kills = (40, 10) if full else (2, 1)
    batches = split(ledger.purchases, worker_kills + leader_kills)
    with create_grid(project) as grid:
        shop = Shop(Client(grid.listen["extension"], project))
        for batch in batches[:worker_kills]:
            kill_workers(grid, shop, batch)
        repeated = sum(metric(grid, node, REPEATED) for node in NODES)
        assert repeated, "no killed worker had a turn"
        for batch in batches[worker_kills:]:
            kill_leader(grid, shop, batch)
        for language in LANGUAGES:
            assert_equal(
                language, totals_of(last_items(grid, f"{language}.v1.Customer", "total")), ledger.totals
            )
        check_nothing_is_left(grid)
    print(f"{ledger}; {worker_kills} kills of workers with {repeated:.0f} turns, {leader_kills} of leaders")


class Shop:
    """Reports each purchase to both languages, and checks each response."""

    def __init__(self, client: Client) -> None:
        self.calls = 0
        self._totals: Totals = {}
        self._client = client

    @contextlib.contextmanager
    def selling(self, batch: list[Purchase], with_retries: bool) -> Iterator[None]:
        """Runs the block while the batch is in flight."""
        call = self._client.call_with_retries if with_retries else self._client.call
        has_begun = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(IN_FLIGHT) as pool:
            customers = [
                pool.submit(self._buy, call, f"{language}.v1.Customer/{key}", purchases)
                for key, purchases in by_customer(batch).items()
                for language in LANGUAGES
            ]
            customers[len(customers) // 4].add_done_callback(lambda _: has_begun.set())
            has_begun.wait()
            yield
        for customer in customers:
            customer.result()

    def _buy(self, call: Callable[..., Any], agent: str, purchases: list[Purchase]) -> None:
        for purchase in purchases:
            count, cents = self._totals.get(agent, (0, 0))
            self._totals[agent] = expected = count + 1, cents + purchase.cents
            total = call(agent, "Buy", cents=purchase.cents)
            assert (total.count, total.cents) == expected, f"{agent} has {total} instead of {expected}"
            self.calls += 1


def split(purchases: list[Purchase], count: int) -> list[list[Purchase]]:
    bounds = [len(purchases) * index // count for index in range(count + 1)]
    return [purchases[start:end] for start, end in itertools.pairwise(bounds)]


def kill_workers(grid: Grid, shop: Shop, batch: list[Purchase]) -> None:
    """The calls have neither retries nor idempotency keys."""
    workers, earlier = workers_of(grid, some_leader(grid)), -1
    assert len(workers) >= len(PROGRAMS), workers

    def has_stalled() -> bool:
        nonlocal earlier
        before, earlier = earlier, shop.calls
        return before == earlier

    with shop.selling(batch, with_retries=False):
        # A worker is idle most of the time. A stopped one collects turns.
        send_to_all(workers, psutil.Process.suspend)
        grid.wait("the calls wait for the stopped workers", has_stalled)
        send_to_all(workers, psutil.Process.kill)


def kill_leader(grid: Grid, shop: Shop, batch: list[Purchase]) -> None:
    leader = some_leader(grid)
    with shop.selling(batch, with_retries=True):
        grid.kill(leader)
    grid.start(leader)
    wait_until_ready(grid, leader)
