"""The agents of the tests that need a file, because `afdg dev` hosts them."""

import enum
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from typing import Any, TypedDict
from uuid import UUID

import msgspec
import pydantic

import afdg


class Color(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Point(TypedDict):
    x: int


class Tag(msgspec.Struct, rename="camel"):
    display_name: str


class Customer(pydantic.BaseModel, strict=True):
    full_name: str = pydantic.Field(alias="name", min_length=1)
    born: datetime | None = None


@dataclass
class Everything:
    big_number: int
    ratios: list[float]
    data: bytes
    time: datetime
    id: UUID
    price: Decimal
    color: Color
    point: Point
    tags: dict[int, Tag]
    customer: Customer
    anything: Any
    from_: str = "nobody"
    limit: int = 5
    maybe: int | None = None
    extra: dict[str, Any] = field(default_factory=dict)


@afdg.agent("test.v1.Echo")
class Echo(afdg.Agent):
    last = afdg.Value(Everything)

    @afdg.method
    async def echo(self, everything: Everything) -> Everything:
        self.last.set(everything)
        return await self.last.get()

    @afdg.method(read_only=True)
    async def who(self, name: str = "trace") -> list[str]:
        return [self.ctx.key, self.ctx.metadata.get(name, ""), *self.ctx.claims("role")]


@afdg.agent("test.v1.Tally", release_while_waiting=True)
class Tally(afdg.Agent):
    totals = afdg.List(int)
    approval = afdg.Promise(Point)

    @afdg.method
    async def add(self, amount: int) -> int:
        total = amount + (await self.totals.get(-1) or 0)
        if total < 0:
            raise afdg.Refused("SHORT", "too little", metadata={"missing": -total})
        self.totals.push(total)
        return total

    @afdg.method
    async def watch(self, until: int) -> afdg.Updates[int]:
        updates = await afdg.Updates.follow(self.totals)
        return updates.end() if await self.totals.len() >= until else updates

    @afdg.method
    async def approve(self) -> int:
        promise = await self.approval.create()
        self.ctx.list("promises", str).push(promise.id)
        return (await promise.wait(600))["x"]

    @afdg.method
    async def watch_promises(self) -> afdg.Updates[str]:
        return await afdg.Updates.follow(self.ctx.list("promises", str))
