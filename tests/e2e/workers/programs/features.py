"""An app that declares a topic, a subscription, an index and an expiry, and has a bug."""

import os
import subprocess
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import afdg

EDITION = 1
HELD = []


@dataclass
class Sale:
    product: str


@afdg.agent("store.v1.Till", topics=[afdg.Topic("sales")], release_while_waiting=True)
class Till(afdg.Agent):
    @afdg.method
    async def sell(self, product: str) -> None:
        self.ctx.publish_json("sales", {"product": product})

    @afdg.method
    async def sell_later(self, product: str) -> None:
        self.ctx.send(Product.at(product).count(product), delay=timedelta(seconds=3))

    @afdg.method
    async def settle(self, sleeps: bool) -> int:
        if sleeps:
            await self.ctx.sleep(timedelta(seconds=2))
        await self.ctx.call(Product.at("settled").count("settled"))
        assert EDITION > 1, "the bug"
        return EDITION

    @afdg.method
    async def run(self, program: str) -> str:
        return subprocess.check_output(Path(os.getcwd(), program), text=True)

    @afdg.method
    async def leak(self) -> None:
        HELD.extend(b"x" * 10**6 for _ in iter(int, 1))


@afdg.agent("store.v1.Product", indexes=["edition"])
class Product(afdg.Agent):
    edition = afdg.Value(int, default=0)

    @afdg.method(subscribe=afdg.Subscribe("sales", format="json", key="product"))
    async def sold(self, sale: Sale) -> None:
        self.edition.set(EDITION)

    @afdg.method
    async def count(self, product: str) -> None:
        self.edition.set(EDITION)


@afdg.agent("store.v1.Visit", expire_after=2)
class Visit(afdg.Agent):
    is_open = afdg.Value(bool)

    @afdg.method
    async def open(self) -> None:
        self.is_open.set(True)
