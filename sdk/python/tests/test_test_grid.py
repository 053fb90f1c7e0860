"""The commands of `TestGrid`, and how it fits into Python's tests."""

import asyncio
import itertools
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from agents import Echo, Tally

import afdg
from afdg import TestGrid

TICKETS = itertools.count()


@dataclass
class Deposited:
    cents: int


@dataclass
class Closed:
    pass


@dataclass
class Account:
    cents: int = 0

    def apply(self, event: Deposited | Closed) -> None:
        self.cents = self.cents + event.cents if isinstance(event, Deposited) else 0


@afdg.agent("test.v1.Ledger", topics=[afdg.Topic("ledger")])
class Ledger(afdg.Agent):
    history = afdg.Events(Account, Account.apply, topic="ledger")

    @afdg.method
    async def deposit(self, amounts: list[int]) -> int:
        await asyncio.gather(*(self.history.emit(Deposited(cents)) for cents in amounts))
        return (await self.history.state()).cents

    @afdg.method
    async def ticket(self) -> int:
        return next(TICKETS)

    @afdg.method
    async def divide(self, by: int) -> float:
        return 1 / by

    @afdg.method
    async def plan(self) -> None:
        self.ctx.send(Ledger.at("later").divide(0), delay=timedelta(hours=1))
        self.ctx.schedule("daily", Ledger.at(self.ctx.key).deposit([1]), cron="0 9 * * *")

    @afdg.method
    async def ask_remote(self) -> int:
        return await Remote.at("r").answer()


@afdg.agent("test.v1.Audit")
class Audit(afdg.Agent):
    seen = afdg.List(str)

    @afdg.method(subscribe="ledger")
    async def on_event(self, event: Deposited | Closed) -> None:
        self.seen.push(f"{event} at {self.ctx.record.offset}")

    @afdg.method(subscribe="raw")
    async def on_record(self, record: afdg.Record) -> None:
        self.seen.push(f"{record.value} {record.headers}")


@afdg.agent("test.v1.Remote", remote=True)
class Remote(afdg.Agent):
    @afdg.method
    async def answer(self) -> int:
        raise NotImplementedError


def test_a_union_of_events_is_stored_folded_published_and_subscribed_to():
    ann = Ledger.at("ann")
    with TestGrid(Ledger, Audit, twice=True) as grid:
        grid.given(ann.history, Deposited(9), Closed(), *[Deposited(1)] * 300)
        assert grid.call(ann.deposit([20, 30])) == 350
        assert grid.state(ann.history) == Account(350)
        assert grid.events(ann.history)[:2] == [Deposited(9), Closed()]
        grid.publish("ledger", Closed(), key="ann")
        assert grid.published("ledger", Deposited) == [Deposited(20), Deposited(30)]
        assert afdg.Header("afdg-message", b"test.v1.LedgerEvent") in grid.records("ledger")[0].headers
        assert grid.items(Audit.at("ann").seen)[1:] == ["Deposited(cents=30) at 1", "Closed() at 2"]


def test_a_subscriber_gets_raw_records():
    with TestGrid(Audit, Ledger) as grid:
        grid.publish_json("raw", {"a": 1}, key="ann", headers={"lsn": "7"})
        grid.publish_tombstone("raw", "ann")
        assert grid.items(Audit.at("ann").seen) == [
            """b'{"a":1}' [Header(name='lsn', value=b'7')]""",
            "None []",
        ]


def test_an_exception_is_raised_with_the_frames_of_its_handler_and_the_grid_goes_on():
    with TestGrid(Ledger) as grid:
        with pytest.raises(ZeroDivisionError) as raised:
            grid.call(Ledger.at("ann").divide(0))
        assert raised.traceback[-1].name == "divide"
        assert grid.call(Ledger.at("ann").divide(2)) == 0.5


def test_time_delivers_sends_and_schedules():
    ann = Ledger.at("ann")
    with TestGrid(Ledger, raise_exceptions=False) as grid:
        grid.call(ann.plan())
        assert (grid.sends_waiting(), grid.schedules(ann)) == (
            1,
            {"daily": datetime(2024, 1, 1, 9, tzinfo=UTC)},
        )
        grid.advance(timedelta(days=2))
        [failed] = grid.take_failed_sends()
        assert (failed.agent, failed.error.reason) == ("test.v1.Ledger/later", "HANDLER_PANICKED")
        assert "in Ledger.divide: return 1 / by" in failed.error.message
        grid.set_now(grid.now + timedelta(days=10))
        grid.deliver_due()
        assert (grid.state(ann.history), grid.take_refused_sends()) == (Account(3), [])


def test_a_waiting_call_ends_with_its_promise():
    with TestGrid(Tally, twice=True) as grid:
        first, second = grid.start(Tally.at("a").approve()), grid.start(Tally.at("b").approve())
        assert first.is_waiting and len(grid.open_promises("approval")) == 2
        [promise] = grid.open_promises(agent=Tally.at("a"))
        with pytest.raises(afdg.GridError, match="Expected `int`, got `str`"):
            grid.complete(promise, {"x": "seven"})
        grid.complete(promise, {"x": 7})
        grid.reject(*grid.open_promises(), "no")
        assert (first.result(), second.is_waiting) == (7, False)
        with pytest.raises(afdg.Refused, match="PROMISE_REJECTED"):
            second.result()


def test_a_follower_gets_each_message_once():
    ann = Tally.at("ann")
    with TestGrid(Tally) as grid:
        follower = grid.follow(ann.watch(until=2))
        grid.call(ann.add(5))
        assert (follower.fetch(), follower.cursor, follower.has_ended) == ([5], "0", False)
        grid.call(ann.add(5))
        assert (follower.fetch(), follower.has_ended) == ([10], True)
        assert grid.follow(ann.watch(until=2), cursor="0").fetch() == [10]


def test_twice_finds_a_handler_that_is_not_deterministic():
    with TestGrid(Ledger, twice=True) as grid, pytest.raises(afdg.NotDeterministic, match="Ledger/ann"):
        grid.call(Ledger.at("ann").ticket())


def test_a_subclass_stands_in_for_a_remote_type():
    class Fake(Remote):
        async def answer(self):
            return 42

    with TestGrid(Ledger, Fake) as grid:
        assert grid.call(Ledger.at("ann").ask_remote()) == 42
    with TestGrid(Ledger) as grid, pytest.raises(afdg.CallError, match="test.v1.Remote"):
        grid.call(Ledger.at("ann").ask_remote())


def test_a_grid_works_within_an_async_test():
    async def test():
        task = asyncio.current_task()
        with TestGrid(Echo) as grid:
            grid.set_seed(2**64 - 1)
            grid.set_caller("cert:ann", {"trace": "t1"})
            assert grid.call(Echo.at("ann").who()) == ["ann", "t1"]
            grid.set_claims({"org": "acme", "role": ["editor", "viewer"]})
            assert grid.call(Echo.at("ann").who()) == ["ann", "t1", "editor", "viewer"]
        await asyncio.sleep(0)
        assert asyncio.current_task() is task

    asyncio.run(test())


def test_an_action_that_uses_its_grid_is_refused_instead_of_blocking():
    class Fake(Remote):
        async def answer(self):
            return await self.ctx.run("nested", lambda: grid.now_ms)

    with TestGrid(Fake) as grid, pytest.raises(afdg.Refused, match="is running a command"):
        grid.call(Remote.at("r").answer())


def test_a_closed_grid_and_a_missing_program_are_explained(monkeypatch):
    with TestGrid(Echo) as grid:
        pass
    with pytest.raises(RuntimeError, match="the TestGrid is closed"):
        grid.sends_waiting()
    monkeypatch.setenv("AFDG_PROGRAM", "/no/afdg")
    with pytest.raises(FileNotFoundError, match="AFDG_PROGRAM names '/no/afdg'"):
        TestGrid(Echo)
