"""Projections of topics that the tests create. Each topic has one test."""

import enum
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal

import afdg


def json_of(topic: str) -> afdg.Subscribe:
    return afdg.Subscribe(topic, format="json")


@dataclass
class Amount:
    cents: int


@dataclass
class Price:
    amount: Decimal


@dataclass
class Paid:
    """No method uses this class."""

    cents: int


@dataclass
class Sum:
    cents: int = 0

    def apply(self, event: Paid) -> None:
        self.cents += event.cents


@afdg.agent("untidy.v1.Wallet", topics=[afdg.Topic("paid", partitions=2)])
class Wallet(afdg.Agent):
    history = afdg.Events(Sum, Sum.apply, version=1, topic="paid")
    prices = afdg.List(Decimal)

    @afdg.method(subscribe=json_of("payments"))
    async def on_payment(self, payment: Amount) -> None:
        await self.history.emit(Paid(payment.cents))

    @afdg.method(subscribe=json_of("prices"))
    async def on_price(self, price: Price) -> None:
        self.prices.push(price.amount)


@afdg.agent("untidy.v1.Mirror")
class Mirror(afdg.Agent):
    value = afdg.Value(str)

    @afdg.method(subscribe="table")
    async def on_record(self, record: afdg.Record) -> None:
        if record.value is None:
            self.value.clear()
        else:
            self.value.set(record.value.decode())


@afdg.agent("untidy.v1.Total", topics=[afdg.Topic("counted", partitions=2)], publishes=[Amount])
class Total(afdg.Agent):
    cents = afdg.Value(int, default=0)

    @afdg.method(subscribe=json_of("sales"))
    async def on_sale(self, sale: Amount) -> None:
        self.cents.set(await self.cents.get() + sale.cents)
        self.ctx.publish("counted", sale)
        self.ctx.send(Audit.at("sent").add(sale.cents))
        if self.ctx.key != "all":
            self.ctx.send(Total.at("all").add(sale.cents))

    @afdg.method
    async def add(self, cents: int) -> None:
        self.cents.set(await self.cents.get() + cents)
        self.ctx.send(Audit.at("forwarded").add(cents))


@afdg.agent("untidy.v1.Audit")
class Audit(afdg.Agent):
    cents = afdg.Value(int, default=0)

    @afdg.method
    async def add(self, cents: int) -> None:
        self.cents.set(await self.cents.get() + cents)


class Status(enum.Enum):
    OPEN = "OPEN"
    DONE = "DONE"


@dataclass
class Order:
    total_cents: int
    status: Status
    at: datetime
    price: Decimal
    tags: list[str] = field(default_factory=list)


@afdg.agent("untidy.v1.Orders")
class Orders(afdg.Agent):
    orders = afdg.List(Order)

    @afdg.method(subscribe="framed")
    async def on_order(self, order: Order) -> None:
        self.orders.push(order)
