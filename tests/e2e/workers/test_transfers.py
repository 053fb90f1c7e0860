"""Parallel transfers between both languages conserve money while workers and nodes are killed or stopped."""

import collections
import contextlib
import random
import threading
import time
from http import HTTPStatus
from pathlib import Path

import psutil

from support.agents import last_items
from support.grid import Grid
from support.ledger import assert_equal
from support.servers import QuietHandler, serve
from workers.client import Client, Load
from workers.grid import (
    check_nothing_is_left,
    create_grid,
    kill_node,
    kill_workers,
    send_to_all,
    some_leader,
    wait_until_ready,
    workers_of,
)
from workers.project import LANGUAGES, Project

PROGRAMS = ["bank.py", "bank.ts"]
# Few enough for occasional deadlocks, whose refusals must also be the same in each run.
ACCOUNTS = [(language, str(number)) for language in LANGUAGES for number in range(50)]
PAYEES = 3
CHAOS_SECONDS = 600
# The first is longer than the time after which a worker is silent, and the last than `--worker-hang-ms`.
STOP_SECONDS = [1.5, 4, 12]
QUOTE_SECONDS_MAX = 0.03


def test_transfers_conserve_money_during_faults(afdg: Path, full: bool, scratch: Path) -> None:
    project = Project(afdg, scratch / "project", *PROGRAMS)
    quotes, faults = Quotes(), collections.Counter[str]()
    with quotes.serve() as url, create_grid(project) as grid:
        bank = Bank(grid, Client(grid.listen["extension"], project), quotes, url)
        load = Load(12 if full else 4, bank.transfer, pause_seconds=0.02)
        with load.running():
            end = time.monotonic() + (CHAOS_SECONDS if full else 0)
            while not faults or time.monotonic() < end:
                for fault in random.sample(FAULTS, len(FAULTS)):
                    node = some_leader(grid)
                    fault(grid, node, random.choice(STOP_SECONDS) if full else STOP_SECONDS[0])
                    faults[fault.__name__] += 1
                    # Three lost workers would rightly fail a turn.
                    load.wait_for_progress()
                    wait_until_ready(grid, node)
        bank.check_balances()
        check_nothing_is_left(grid)
    print(
        f"{sum(load.counts):,} transfers, {faults.total()} faults, {bank.unpaid:,} refused payments, "
        f"{quotes.count_repeats():,} repeated actions"
    )


class Quotes:
    """A service that answers after a random time. Its amounts are random too, also for a repeated request."""

    def __init__(self) -> None:
        # The idempotency key and the amount of each request, by path.
        self.requests: dict[str, list[tuple[str, int]]] = {}

    def serve(self) -> contextlib.AbstractContextManager[str]:
        requests = self.requests

        class Handler(QuietHandler):
            def do_GET(self) -> None:
                cents = random.randint(1, 1_000_000)
                requests.setdefault(self.path, []).append((self.headers["idempotency-key"], cents))
                time.sleep(random.uniform(0, QUOTE_SECONDS_MAX))
                self.send_response(HTTPStatus.OK)
                self.end_headers()
                self.wfile.write(b"%d" % cents)

        return serve(Handler)

    def count_repeats(self) -> int:
        """Also checks that each action had one idempotency key, which no other action had."""
        pairs = {(path, key) for path, requests in self.requests.items() for key, _ in requests}
        assert len(pairs) == len(self.requests) == len({key for _, key in pairs}), "the keys are wrong"
        return sum(map(len, self.requests.values())) - len(self.requests)


class Bank:
    """Keeps the balances that follow from the responses. All accounts begin with 0."""

    def __init__(self, grid: Grid, client: Client, quotes: Quotes, url: str) -> None:
        self.unpaid = 0
        self._grid, self._client, self._quotes, self._url = grid, client, quotes, url
        self._balances = dict.fromkeys(ACCOUNTS, 0)
        self._lock = threading.Lock()

    def transfer(self, lane: int, number: int) -> None:
        payer, *payees = random.sample(ACCOUNTS, 1 + PAYEES)
        path = f"/{lane}/{number}"
        receipt = self._client.call_with_retries(
            "{}.v1.Account/{}".format(*payer),
            "Transfer",
            payees=[{"language": language, "account": key} for language, key in payees],
            quotes_url=self._url + path,
        )
        with self._lock:
            for index, (payee, cents) in enumerate(zip(payees, receipt.paid, strict=True)):
                quoted = [amount for _, amount in self._quotes.requests[f"{path}/{index}"]]
                assert cents in [0, *quoted], f"{payer} has paid {cents} to {payee}, instead of {quoted}"
                self._balances[payer] -= cents
                self._balances[payee] += cents
                self.unpaid += cents == 0

    def check_balances(self) -> None:
        found = dict.fromkeys(ACCOUNTS, 0)
        for language in LANGUAGES:
            for key, cents in last_items(self._grid, f"{language}.v1.Account", "balance").items():
                found[language, key] = cents
        assert any(found.values()), "no money has moved"
        assert sum(found.values()) == 0, f"{sum(found.values())} cents have appeared"
        assert_equal("the balances", found, self._balances)


def stop_workers(grid: Grid, node: str, seconds: float) -> None:
    stop(workers_of(grid, node), seconds)


def stop_node(grid: Grid, node: str, seconds: float) -> None:
    """Its workers go on, and finish actions whose turns have moved to another leader."""
    stop([psutil.Process(grid.running[node].pid)], seconds)


def stop(processes: list[psutil.Process], seconds: float) -> None:
    send_to_all(processes, psutil.Process.suspend)
    try:
        time.sleep(seconds)
    finally:
        send_to_all(processes, psutil.Process.resume)


FAULTS = [kill_workers, stop_workers, kill_node, stop_node]
