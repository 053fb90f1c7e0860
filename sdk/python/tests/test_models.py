"""What is stored reads back equal, or `set` refuses it. What an action returns arrives."""

import dataclasses
import enum
import re
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, TypeVar
from zoneinfo import ZoneInfo

import httpx
import pytest
from models import check_relay, exact, relay_of
from pydantic import (
    AfterValidator,
    AliasChoices,
    BaseModel,
    Field,
    SecretStr,
    field_serializer,
    field_validator,
)

import afdg

T = TypeVar("T")


@afdg.agent("models.v1.Script")
class Script(afdg.Agent):
    @afdg.method
    async def go(self) -> None:
        type(self).result = await type(self).body(self.ctx)


@pytest.fixture(scope="module")
def grid():
    with afdg.TestGrid(Script) as grid:
        yield grid


@pytest.fixture
def run(grid, request):
    def run(body):
        Script.body = body
        grid.call(Script.at(request.node.name).go())
        return Script.result

    return run


def store(run, cls, value, read_as=None):
    """Reads and writes the value in several turns, and returns what the last one reads."""

    async def rewrite(ctx, is_first=False):
        entity = ctx.value("item", cls if is_first else read_as or cls)
        entity.set(found := value if is_first else await entity.get())
        return found

    run(lambda ctx: rewrite(ctx, is_first=True))
    run(rewrite)
    return run(rewrite)


class Hidden(BaseModel):
    pin: int = Field(0, exclude=True)
    password: SecretStr
    card: str

    @field_serializer("card")
    def mask(self, card):
        return "*" * len(card)


class Price(BaseModel):
    cents: int
    tax: Annotated[int, AfterValidator(lambda percent: percent + 1)] = 0

    @field_validator("cents")
    @classmethod
    def of_euros(cls, euros):
        return euros * 100


@dataclasses.dataclass
class Doubled:
    count: int

    def __post_init__(self):
        self.count *= 2


class Pet(BaseModel):
    name: str


class Dog(Pet):
    tricks: int


class Cat(BaseModel):
    name: str


class Home(BaseModel):
    pets: list[Pet]


class State(enum.Enum):
    PAID = "paid"


class Id(str):
    pass


class Page(BaseModel, Generic[T]):
    items: list[T]
    next: "Page[T] | None" = None


class Plain:
    def __init__(self, number):
        self.number = number

    def __eq__(self, other):
        return type(other) is Plain and self.number == other.number


@pytest.mark.parametrize(
    ("cls", "value"),
    [
        (Hidden, Hidden(pin=7, password="s3", card="4242")),
        (list[Price], [Price(cents=3, tax=1)]),
        (Doubled, Doubled(2)),
        (Pet | Cat | Dog, Cat(name="Tom")),
        (dict[str, Pet | Dog], {"a": Dog(name="Rex", tricks=2)}),
        (str | datetime | Decimal, Decimal("1.0")),
        (list[State | str | Decimal | int], ["paid", State.PAID, 2, Decimal(2)]),
    ],
    ids=["hidden", "validators", "post_init", "twins", "subclass in a union", "texts", "equal members"],
)
def test_a_stored_value_reads_back_equal(run, cls, value):
    assert exact(store(run, cls, value)) == exact(value)


@pytest.mark.parametrize(
    ("cls", "value", "text"),
    [
        (Home, Home(pets=[Dog(name="Rex", tricks=2)]), "a Dog would be read as a Pet"),
        (dict[str, Any], {"at": datetime(2030, 1, 1, tzinfo=UTC)}, "a datetime would be read as a str"),
    ],
    ids=["subclass", "any"],
)
def test_a_value_that_would_change_is_refused(run, cls, value, text):
    with pytest.raises(afdg.GridError, match=re.escape(text)):
        store(run, cls, value)


def test_a_generic_model_can_refer_to_itself():
    with afdg.TestGrid(relay := relay_of("models.v1.Relay", Page[int])) as grid:
        check_relay(grid.call, relay.at("a"), Page[int](items=[1], next=Page[int](items=[])))


def test_an_alias_reads_the_former_name(run):
    class Old(BaseModel):
        balance: int = 0

    class New(BaseModel):
        credit: int = Field(0, validation_alias=AliasChoices("credit", "balance"))

    assert store(run, list[Old], [Old(balance=70)], list[New]) == [New(credit=70)]


@pytest.mark.parametrize(
    "value",
    [
        Hidden(pin=7, password="s3", card="4242"),
        Price(cents=3),
        Home(pets=[Dog(name="Rex", tricks=2)]),
        (State.PAID, {1: Doubled(2)}, {Decimal("1.10")}, Path("a/b"), 2**80, Counter("aab")),
        datetime(2030, 7, 1, tzinfo=ZoneInfo("Europe/Berlin")),
        Plain(5),
        Id("a"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_the_result_of_an_action_needs_no_declared_type(run, value):
    result = run(lambda ctx: ctx.run("charge", lambda key: value))
    assert result == value and type(result) is type(value)


def test_a_result_that_is_no_data_fails_only_its_use(run):
    async def post(ctx):
        response = await ctx.run("post", lambda: httpx.Response(201))
        with pytest.raises(TypeError, match="let the action return the data"):
            response.json()
        return response.status_code

    assert run(post) == 201


def test_an_authors_mistake_in_an_action_is_no_refusal(run):
    async def charge(ctx):
        try:
            await ctx.run("charge", lambda: misspelled())  # noqa: F821
        except afdg.CallError:
            return "declined"

    with pytest.raises(NameError):
        run(charge)
