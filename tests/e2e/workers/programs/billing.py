"""Ordinary code with pydantic. billing.ts has the same API."""

import asyncio
import os
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Literal

import pydantic
from pydantic import BaseModel, Field, PositiveInt, RootModel, SecretStr

import afdg


class Receipt(BaseModel):
    cents: int
    at: datetime


@pydantic.dataclasses.dataclass
class Line:
    count: Annotated[int, Field(gt=0)]


class Profile(BaseModel):
    name: str = ""
    roles: list[str] = []
    phone: str | None = None


class Debt(BaseModel):
    owed: Decimal
    due: datetime


class Card(BaseModel):
    type: Literal["card"] = "card"
    number: str


class Sepa(BaseModel):
    type: Literal["sepa"] = "sepa"
    iban: str


class Order(BaseModel):
    """An order with everything."""

    payment: Card | Sepa
    tags: list[str] | None = None
    groups: dict[str, list[float]] = {}
    rows: list[list[str]] = []
    codes: RootModel[list[str]] = RootModel[list[str]]([])


pool: asyncio.Queue[int]


async def open_pool() -> None:
    global pool
    pool = asyncio.Queue()
    await pool.put(os.getpid())


def close_pool() -> None:
    Path(f"stopped-{os.getpid()}").touch()


def charge(file: str, cents: int) -> Receipt:
    with open(file, "a") as log:
        log.write("charged\n")
    return Receipt(cents=cents, at=datetime(2031, 5, 6, tzinfo=UTC))


@afdg.agent("python.v1.Billing", indexes=["debt.owed", "debt.due"], on_start=open_pool, on_stop=close_pool)
class Billing(afdg.Agent):
    profile = afdg.Value(Profile, default=Profile())
    debt = afdg.Value(Debt)
    notes = afdg.List(str)

    @afdg.method
    async def pay(self, file: str) -> str:
        for attempt in range(4):
            try:
                receipt = await self.ctx.run(f"charge-{attempt}", lambda key: charge(file, 990))
            except afdg.Refused:
                continue
            await self.ctx.sleep(receipt.at - timedelta(days=36_500) - self.ctx.now)
            self.ctx.send(Billing.at(self.ctx.key).note("paid"), delay=-1)
            return f"{receipt.cents} in {receipt.at.year}"
        return "declined"

    @afdg.method
    async def withdraw(self, cents: PositiveInt, lines: list[Line]) -> None:
        self.notes.push("withdrawn")

    @afdg.method
    async def book(self, seats: int, name: str, at: datetime, plan: Literal["free", "paid"] = "free") -> None:
        """Books some seats."""
        self.notes.push(f"{seats} {plan}")

    @afdg.method
    async def update(self, change: Profile) -> Profile:
        profile = (await self.profile.get()).model_copy(update=change.model_dump(exclude_unset=True))
        self.profile.set(profile)
        return profile

    @afdg.method
    async def owe(self, owed: Decimal, due: str) -> None:
        self.debt.set(Debt(owed=owed, due=datetime.fromisoformat(due)))

    @afdg.method
    async def order(self, order: Order, password: SecretStr) -> Order:
        self.notes.push(password.get_secret_value())
        return order

    @afdg.method
    async def note(self, text: str) -> None:
        if not text:
            raise afdg.Refused("EMPTY", "a note needs a text")
        self.notes.push(text)

    @afdg.method
    async def forget(self) -> None:
        Billing.at("other").note("forgotten")

    @afdg.method(read_only=True)
    async def get_notes(self) -> list[str]:
        return await self.notes.range()

    @afdg.method
    async def watch(self) -> afdg.Updates[str]:
        return await afdg.Updates.follow(self.notes)

    @afdg.method
    async def inspect(self) -> str:
        async def look() -> str:
            pool.put_nowait(worker := await pool.get())
            return f"{worker} {self.ctx.traceparent}"

        return await self.ctx.run("look", look)
