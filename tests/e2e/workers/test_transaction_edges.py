"""Transactions with crowds, schedules, impatient clients, lasting faults, deployments and access rules."""

import contextlib
import json
import random
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from workers.apps import App, create_grid
from workers.client import CallError, Client, Load
from workers.grid import check_nothing_is_left, count_held_agents
from workers.project import Project
from workers.public import PublicGrid, reason_of

TILL = "shop.v1.Till"
FIRST_CENTS = 1_000


class Tills:
    def __init__(self, app):
        self.app, self.grid, self.client = app, app.grid, app.client()

    def call(self, till, method, **fields):
        return self.client.call_with_retries(f"{TILL}/{till}", method, **fields)

    def open(self, name, count, cents=FIRST_CENTS):
        """Returns new tills. Ten of them are practically never in one region."""
        tills = [f"{name}-{number}" for number in range(count)]
        for till in tills:
            self.call(till, "Add", cents=cents)
        return tills

    def cents(self, *tills):
        return [self.call(till, "Get").value for till in tills]


@pytest.fixture
def tills(afdg, scratch):
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop", "tills.py")
    with grid:
        app.deploy()
        tills = Tills(app)
        yield tills
        check_nothing_is_left(grid)
        grid.wait("no agent is held", lambda: count_held_agents(grid) == 0)


def test_crowds_schedules_and_deployments(tills, full):
    check_crowd(tills, 100 if full else 20)
    check_schedules(tills)
    check_reader_changes_nothing(tills)
    check_deployments(tills)


def check_crowd(tills, count):
    """No client sees a conflict, although all want the same two tills, in both orders."""
    pair = tills.open("pair", 2)

    def pay(number):
        payer, payee = pair if number % 2 else reversed(pair)
        tills.client.call(f"{TILL}/{payer}", "Pay", payees=[payee], cents=1 + number % 2)

    with ThreadPoolExecutor(count) as pool:
        list(pool.map(pay, range(count)))
    assert tills.cents(*pair) == [FIRST_CENTS - count // 2, FIRST_CENTS + count // 2]


def check_schedules(tills):
    subtotals = tills.open("subtotal", 10, cents=2)
    for till in subtotals:
        tills.call(till, "PayBySchedule", payee="total")
    tills.grid.wait("the total is complete", lambda: tills.cents("total") == [20])
    assert tills.cents(*subtotals) == 10 * [0]
    assert tills.grid.lines("schedule", "list") == []


def check_reader_changes_nothing(tills):
    error = tills.client.failure(f"{TILL}/reader", "AddWhileReading", other="read")
    assert "read-only" in error.message, error
    assert tills.cents("read") == [0]


def check_deployments(tills):
    all_tills, editions = tills.open("deployed", 10), set()

    def step(lane, _):
        first, *others = random.sample(all_tills, len(all_tills))
        if lane:
            editions.update(tills.call(first, "Pay", payees=others[:2], cents=1).value)
        else:
            assert tills.call(first, "GetTotal", others=others).value == len(all_tills) * FIRST_CENTS

    load = Load(4, step, pause_seconds=0)
    with load.running():
        tills.app.deploy(edition=2)
        tills.grid.wait("the new edition pays", lambda: 2 in editions)
        tills.grid.output("app", "rollback", "shop")
    assert sum(tills.cents(*all_tills)) == len(all_tills) * FIRST_CENTS


def test_impatient_clients_and_lasting_faults(tills):
    check_impatient_client(tills)
    check_lost_majority(tills)


def check_impatient_client(tills):
    payer, *payees = tills.open("impatient", 3)
    request = {"payees": payees, "cents": 1, "busy_ms": 500}
    metadata = {"afdg-idempotency-key": "once"}
    impatient = Client(tills.grid.listen["extension"], tills.app, call_seconds_max=0.3)
    for _ in range(3):
        with contextlib.suppress(CallError):
            impatient.call(f"{TILL}/{payer}", "Pay", metadata, **request)
    tills.client.call(f"{TILL}/{payer}", "Pay", metadata, **request)
    assert tills.cents(payer, *payees) == [FIRST_CENTS - 2, FIRST_CENTS + 1, FIRST_CENTS + 1]


def check_lost_majority(tills):
    """The root's leader dies while it holds agents, and another node stands still for a while."""
    grid, (payer, *payees) = tills.grid, tills.open("lost", 10)
    leader = grid.json("agent", "describe", f"{TILL}/{payer}")["leader_name"]
    other = grid.running[min(set(grid.nodes) - {leader})]
    load = Load(1, lambda *_: tills.call(payer, "Pay", payees=payees, cents=1, busy_ms=100), pause_seconds=0)
    with load.running():
        grid.wait("agents are held", lambda: count_held_agents(grid) > 2)
        grid.kill(leader)
        other.send_signal(signal.SIGSTOP)
        try:
            Client(grid.listen["extension"], tills.app, 3).failure(f"{TILL}/{payer}", "Add", cents=0)
        finally:
            other.send_signal(signal.SIGCONT)
    [paid] = load.counts
    assert tills.cents(payer, *payees) == [FIRST_CENTS - 9 * paid, *9 * [FIRST_CENTS + paid]]
    grid.start(leader)
    grid.answer("status", until=lambda status: status["healthy"])


@pytest.mark.long
def test_a_transaction_that_is_always_too_slow_ends_with_its_cause(tills):
    payer, *payees = tills.open("slow", 30)
    request = json.dumps({"payees": payees, "cents": 1, "busy_ms": 500})
    call = ["call", f"{TILL}/{payer}", "Pay", request, "--timeout=25s"]
    tills.grid.fails(*call, saying="an attempt has taken more than 10000 ms")
    assert tills.cents(payer, *payees) == 30 * [FIRST_CENTS]


@pytest.mark.long
def test_agents_stay_held_while_the_region_of_their_root_is_down(afdg, scratch):
    grid = create_grid(afdg, replicas=1)
    app = App(grid, scratch / "shop", "tills.py")
    with grid:
        app.deploy()
        tills = Tills(app)
        payer, *payees = tills.open("held", 15)
        node = grid.json("agent", "describe", f"{TILL}/{payer}")["leader_name"]
        others = set(grid.nodes) - {node}
        request = json.dumps({"payees": payees, "cents": 1, "busy_ms": 500})
        grid.output("send", f"{TILL}/{payer}", "Pay", request)

        def largest(metric):
            pages = [grid.metrics(other).items() for other in others]
            return max(value for page in pages for series, value in page if metric in series)

        grid.wait("another node has a held agent", lambda: largest("held_agents") > 0)
        grid.kill(node)
        # The threshold of the alert `AfdgAgentsHeld`.
        grid.wait("the hold is long", lambda: largest("afdg_region_longest_hold_seconds") > 30)
        grid.start(node)
        grid.wait("the payment is complete", lambda: tills.cents(payer) == [FIRST_CENTS - len(payees)])
        assert tills.cents(*payees) == len(payees) * [FIRST_CENTS + 1]
        grid.wait("no agent is held", lambda: count_held_agents(grid) == 0)


def test_only_the_root_needs_a_rule_and_participants_see_the_client(afdg, scratch, as_administrator):
    with PublicGrid(Project(afdg, scratch / "project", "tills.py"), TILL).running() as public:
        public.add_rules(["jwt:*", "call", f"{TILL}/{{subject}}"])

        def post(method, till, **fields):
            return public.client("ann").post(f"/{TILL}/{method}", json={"key": till, **fields})

        assert post("Add", "ann", cents=5).is_success
        assert post("Pay", "ann", payees=["bob"], cents=2).is_success
        assert post("AskWho", "ann", other="bob").json() == {"value": "jwt:ann"}
        assert reason_of(post("Pay", "bob", payees=["ann"], cents=2)) == (403, "ACCESS_DENIED")
        assert reason_of(post("Pay", "ann", payees=["bob"], cents=4))[1] == "SHORT"
        for till, cents in [("ann", "3"), ("bob", "2")]:
            assert public.grid.json("call", f"{TILL}/{till}", "Get") == {"value": cents}
