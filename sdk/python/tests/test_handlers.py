"""What is specific to Python in handlers: asyncio, types, actions, and the messages for mistakes."""

import asyncio
import contextvars
import dataclasses
import itertools
import re
import sys
import threading
import time
from datetime import UTC, datetime, timedelta
from unittest import mock

import httpx
import numpy
import pydantic
import pytest
from agents import Customer, Echo, Point, Tally

import afdg

REQUEST_ID = contextvars.ContextVar("request_id")


@dataclasses.dataclass
class Receipt:
    number: int


@afdg.agent("test.v1.Script", publishes=[Receipt])
class Script(afdg.Agent):
    """Runs the function `body`."""

    count = afdg.Value(int, default=0)
    large = afdg.Value(str, default="")
    names = afdg.Value(list[str], default=[])
    orders = afdg.Value(Receipt, key="order/*")
    notes = afdg.List(int)

    @afdg.method
    async def go(self) -> None:
        type(self).result = await self.body()

    @afdg.method
    async def wrong(self) -> int:
        return "seven"


@pytest.fixture(scope="module")
def grid():
    with afdg.TestGrid(Script, Tally, Echo) as grid:
        yield grid


@pytest.fixture
def run(grid, request):
    """Runs a function as the handler of this test's agent, and returns its result."""

    def run(body):
        Script.body = body
        grid.call(Script.at(request.node.name).go())
        return Script.result

    return run


def raises(cls, text):
    return pytest.raises(cls, match=re.escape(text))


async def charge(key: str) -> Receipt:
    await asyncio.sleep(0.001)
    return Receipt(len(key))


def test_all_types_survive_requests_items_and_responses(grid, everything):
    assert grid.call(Echo.at("ann").echo(everything)) == everything
    stored = grid.items(Echo.at("ann"), "last", dict)[0]
    assert stored["time"] == stored["customer"]["born"] == "2024-02-29T12:30:01.000250Z"
    assert (stored["price"], stored["customer"]["full_name"]) == ("1.10", "Ann")
    with raises(TypeError, "has no time zone"):
        Echo.at("ann").echo(dataclasses.replace(everything, time=datetime(2024, 1, 1)))


def test_a_stored_model_may_have_fields_that_protobuf_lacks(run):
    class Cat(pydantic.BaseModel):
        lives: int

    class Home(pydantic.BaseModel):
        pet: Cat | Customer
        url: pydantic.HttpUrl
        built: pydantic.AwareDatetime | None

    home = Home(pet=Cat(lives=9), url="https://home.invalid/", built=datetime(2000, 1, 1, tzinfo=UTC))

    async def body(self):
        self.ctx.value("home", Home).set(home)
        return await self.ctx.value("home", Home).get()

    assert run(body) == home


def test_entities_behave_like_python_values(run):
    async def body(self):
        (await self.names.get()).append("only in the copy")
        for note in range(5):
            self.notes.push(numpy.int64(note))
        self.orders.at("17").set(Receipt(17))
        ranges = [await self.notes.range(*bounds) for bounds in [(-2,), (1, -2), (3, 1), (-9, 1)]]
        orders = [await self.orders.keys(), await self.orders.at("17").get(), await self.orders.at("8").get()]
        return await self.names.get(), ranges, await self.notes.get(-1), await self.notes.get(-6), orders

    assert run(body) == ([], [[3, 4], [1, 2], [], [0]], 4, None, [["17"], Receipt(17), None])


def test_a_known_value_follows_each_change(run):
    async def body(self):
        seen = []
        for change in (self.count.clear, self.ctx.delete_self, lambda: self.ctx.list("count", int).set(0, 2)):
            self.count.set(1)
            change()
            seen.append(await self.count.get())
        return seen

    assert run(body) == [0, 0, 2]


def test_the_order_of_tasks_does_not_depend_on_the_values_that_a_run_gets_in_advance(run):
    async def body(self):
        order = []

        async def read(name, *entities):
            for entity in entities:
                await entity.get()
                order.append(name)

        await asyncio.gather(read("a", self.large, self.large, self.count), read("b", self.count, self.large))
        self.large.set("x" * 20_000)
        return "".join(order)

    assert run(body) == run(body) == "ababa"


def test_task_groups_locks_and_awaited_references_work(run):
    async def body(self):
        lock = asyncio.Lock()

        async def increment():
            async with lock:
                self.count.set(await self.count.get() + await Tally.at("locks").add(1))

        async with asyncio.TaskGroup() as group:
            for _ in range(3):
                group.create_task(increment())
            direct = group.create_task(Tally.at("direct").add(7))
        return await self.count.get(), direct.result(), await asyncio.gather(Tally.at("direct").add(1))

    assert run(body) == (6, 7, [8])


def test_a_refusal_in_a_task_group_is_the_refusal_of_the_turn(run):
    async def body(self):
        async with asyncio.TaskGroup() as group:
            group.create_task(self.ctx.sleep(60))
            group.create_task(self.ctx.call(Tally.at("poor").add(-2)))

    with pytest.raises(afdg.Refused) as refused:
        run(body)
    assert (refused.value.reason, refused.value.metadata["missing"]) == ("SHORT", "2")


def test_a_cancelled_question_is_not_asked(run, grid):
    async def body(self):
        call = asyncio.ensure_future(self.ctx.call(Tally.at("cancelled").add(1)))
        action = asyncio.ensure_future(self.ctx.run("never", lambda: 1))
        await asyncio.sleep(0)
        call.cancel()
        action.cancel()
        return await self.ctx.run("second", lambda: 2)

    assert run(body) == 2
    assert grid.items(Tally.at("cancelled").totals) == []


def test_random_numbers_are_those_of_splitmix64_and_the_time_is_that_of_the_grid(run, grid):
    async def body(self):
        self.ctx._run.seed = bytes(8)
        return self.ctx.random_u64(), self.ctx.random.randrange(10**30), self.ctx.uuid(), self.ctx.now

    first = run(body)
    assert first == run(body)
    assert (first[0], first[2].version, first[3]) == (0xE220A8397B1DCDAF, 4, datetime(2024, 1, 1, tzinfo=UTC))


def test_a_seed_with_a_secret_has_the_numbers_of_rust(run):
    async def body(self):
        self.ctx._run.seed = (7).to_bytes(8) + (1).to_bytes(16)
        return [self.ctx.random_u64() for _ in range(17)]

    first, *_, last_of_block, next_block = run(body)
    assert [first, last_of_block, next_block] == [0xCFA45EE51FACEE24, 0x293A2C62586A91F7, 0x0F57F29BE26C1310]


def test_random_bytes_take_only_the_numbers_that_they_need(run):
    async def body(self):
        self.ctx._run.seed = bytes(8)
        draw = self.ctx.random
        return draw.getrandbits(0), draw.randbytes(12), len(draw.randbytes(2_000_000)), self.ctx.random_u64()

    # The last number is number 250,003 of SplitMix64.
    assert run(body) == (0, bytes.fromhex("6a9e786eafcd1d7b39a820e2"), 2_000_000, 0xECAC262DBBDB73D0)


def test_actions_of_all_forms_return_their_types(run):
    async def body(self):
        REQUEST_ID.set("r1")
        return await asyncio.gather(
            self.ctx.run("async", charge),
            self.ctx.run("lambda", lambda key: charge(key), returns=Receipt),
            self.ctx.run("thread", lambda: threading.current_thread() is threading.main_thread()),
            self.ctx.run("loop", lambda index=3: {"index": [index]}, record=False),
            self.ctx.run("context", lambda: REQUEST_ID.get()),
            self.ctx.run("mock", mock.AsyncMock(return_value=Receipt(1))),
            self.ctx.run("bare mock", mock.AsyncMock()),
        )

    assert run(body) == [Receipt(36), Receipt(36), False, {"index": [3]}, "r1", Receipt(1), None]


def test_an_action_is_retried_and_its_exception_is_the_cause_in_the_test(run):
    attempts = []

    async def body(self):
        await self.ctx.run("exit", lambda: sys.exit(attempts.append(self.ctx.attempt)), attempts=3)

    with raises(afdg.Refused, "ACTION_FAILED: the action 'exit' has failed: SystemExit") as refused:
        run(body)
    assert attempts == [1, 2, 3]
    assert isinstance(refused.value.__cause__, SystemExit)


def test_an_action_is_cancelled_at_its_timeout(run):
    cancelled = threading.Event()

    async def hang():
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    with raises(afdg.Refused, "ACTION_TIMED_OUT"):
        run(lambda self: self.ctx.run("hang", hang, timeout=timedelta(milliseconds=200)))
    assert cancelled.wait(60)


async def swallow_timer(self):
    try:
        await asyncio.sleep(1)
    except BaseException:
        return


async def use_httpx(self):
    async with httpx.AsyncClient(trust_env=False, verify=False) as client:
        await client.get("http://127.0.0.1:9")


@pytest.mark.parametrize(
    "body",
    [
        lambda self: asyncio.sleep(1),
        lambda self: asyncio.wait_for(asyncio.Future(), 1),
        lambda self: asyncio.to_thread(time.time),
        lambda self: asyncio.Event().wait(),
        lambda self: afdg.AsyncClient("127.0.0.1:9").call(Tally.at("a").add(1)),
        swallow_timer,
        use_httpx,
    ],
    ids=["sleep", "wait_for", "thread", "event", "client", "swallowed", "httpx"],
)
def test_awaiting_the_outside_world_names_ctx_run(run, body):
    with raises(RuntimeError, "self.ctx.run(") as raised:
        run(body)
    assert "go" in [entry.name for entry in raised.traceback]


async def forget_await(self):
    self.ctx.call(Tally.at("a").add(1))


async def leave_task(self):
    asyncio.create_task(self.ctx.call(Tally.at("a").add(1)))


async def assign(self):
    self.count = 5


async def write_in_action(self):
    await self.ctx.run("write", lambda: self.count.set(1))


async def store_text(self):
    self.count.set("5")


async def read_as_text(self):
    self.count.set(5)
    await self.ctx.value("count", str).get()


async def send_surrogate(self):
    self.ctx.send(Tally.at("\ud800").add(1))


@pytest.mark.parametrize(
    ("body", "cls", "text"),
    [
        (forget_await, RuntimeError, "Script.go has not awaited Context.call"),
        (leave_task, RuntimeError, "has returned while one of its tasks still waits"),
        (assign, AttributeError, "assigning to Script.count would store nothing"),
        (write_in_action, RuntimeError, "not in an action or a thread"),
        (store_text, afdg.GridError, "a value of 'count' can't be stored: Expected `int`, got `str`"),
        (read_as_text, afdg.GridError, "item 0 of entity 'count' can't be decoded: Expected `str`"),
        (send_surrogate, ValueError, "an argument of the context can't be encoded"),
        (lambda self: self.ctx.call(self.wrong()), TypeError, 'a call such as Wallet.at("ann").add(50)'),
        (
            lambda self: self.ctx.call(Script.at("b").wrong()),
            TypeError,
            "result of Script.wrong does not fit",
        ),
        (lambda self: self.ctx.run("a", charge("key")), TypeError, "needs a function, and not its result"),
        (lambda self: self.ctx.sleep(float("nan")), ValueError, "the duration must be"),
        (lambda self: self.ctx.publish("t", Point(x=1)), TypeError, "add publishes=[dict]"),
        (lambda self: self.ctx.publish_json("t", {"a": [1e999]}), afdg.GridError, "no inf - at `$.a.0`"),
        (lambda self: self.orders.get(), TypeError, "select one of its members with .at(suffix)"),
        (lambda self: Script.at("b").count.get(), RuntimeError, "only in its own handlers"),
    ],
    ids=map(str, itertools.count()),
)
def test_a_mistake_says_what_to_write(run, body, cls, text):
    with raises(cls, text):
        run(body)
