"""While clients transfer money and leaders are killed, a read-only transaction always sees the same total."""

import collections
import random
import threading
import time

import pytest

from support.ledger import assert_equal
from workers.client import CallError, Client, Load
from workers.grid import (
    check_nothing_is_left,
    create_grid,
    kill_node,
    kill_workers,
    metric,
    some_leader,
    wait_until_ready,
)
from workers.project import LANGUAGES, Project

ACCOUNTS = 100
FIRST_DEPOSIT = 1_000
CHAOS_SECONDS = 120


class Workers:
    """Half of the accounts are in each language. A transfer has two payees."""

    accounts = tuple(f"{name}.v1.Vault/{number}" for name in LANGUAGES for number in range(ACCOUNTS // 2))
    payees, faults = 2, (kill_node, kill_workers)

    def __init__(self, call):
        self.call = call

    def deposit(self, account, cents):
        self.call(account, "Add", cents=cents)

    def pay(self, payer, payees, cents):
        self.call(payer, "Pay", payees=list(map(place_of, payees)), cents=cents)

    def total(self, first, others):
        return self.call(first, "GetTotal", others=list(map(place_of, others))).value


class Rust(Workers):
    """The accounts of the bank example."""

    accounts = tuple(f"bank.v1.Account/{number}" for number in range(ACCOUNTS))
    payees, faults = 1, (kill_node,)

    def deposit(self, account, cents):
        self.call(account, "Deposit", cents=cents)

    def pay(self, payer, payees, cents):
        self.call(payer, "TransferAtomically", to=place_of(payees[0])["account"], cents=cents)

    def total(self, first, others):
        return self.call(first, "GetTotal", others=[place_of(other)["account"] for other in others]).cents


def place_of(account):
    return {"language": account.partition(".")[0], "account": account.partition("/")[2]}


class Books:
    """Keeps the balances that follow from the responses."""

    def __init__(self, bank):
        self.bank, self.counts, self.lock = bank, collections.Counter(), threading.Lock()
        self.balances = dict.fromkeys(bank.accounts, FIRST_DEPOSIT)
        for account in bank.accounts:
            bank.deposit(account, FIRST_DEPOSIT)

    def step(self, lane, _):
        (self.transfer if lane else self.check_total)()

    def transfer(self):
        payer, *payees = random.sample(self.bank.accounts, 1 + self.bank.payees)
        cents, outcome = random.randint(1, FIRST_DEPOSIT), "transfers"
        try:
            self.bank.pay(payer, payees, cents)
        except CallError as error:
            assert error.reason.endswith("SHORT"), error
            cents, outcome = 0, "refusals"
        with self.lock:
            self.counts[outcome] += 1
            for payee in payees:
                self.balances[payer] -= cents
                self.balances[payee] += cents

    def check_total(self):
        first, *others = random.sample(self.bank.accounts, ACCOUNTS)
        assert self.bank.total(first, others) == ACCOUNTS * FIRST_DEPOSIT
        with self.lock:
            self.counts["totals"] += 1


@pytest.mark.parametrize("kind", [Rust, Workers])
def test_the_total_never_changes(afdg, full, scratch, kind):
    project = Project(afdg, scratch / "project", "vaults.py", "vaults.ts")
    with create_grid(project) as grid:
        books = Books(kind(Client(grid.listen["extension"], project, examples=["bank"]).call_with_retries))
        # The first lane reads.
        load, faults = Load(1 + (64 if full else 8), books.step, pause_seconds=0), 0
        with load.running():
            end = time.monotonic() + (CHAOS_SECONDS if full else 0)
            while not faults or time.monotonic() < end:
                for fault in kind.faults:
                    node = some_leader(grid)
                    fault(grid, node, 0)
                    faults += 1
                    load.wait_for_progress()
                    wait_until_ready(grid, node)
        found = {account: books.bank.total(account, []) for account in kind.accounts}
        assert_equal("the balances", found, books.balances)
        check_nothing_is_left(grid)
        grid.wait("no agent is held", lambda: metric(grid, some_leader(grid), "afdg_region_held_agents") == 0)
    assert min(books.counts["transfers"], books.counts["refusals"]) > 0
    print(f"{dict(books.counts)}, {faults} faults, slowest total in {load.longest[0]:.1f} s")
