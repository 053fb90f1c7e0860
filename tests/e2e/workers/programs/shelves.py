"""Shelves with an index, coolers that also expire, and a stocker that fills them in transactions."""

import asyncio
import time

import afdg

EXPIRY_SECONDS = 3


class Stock(afdg.Agent):
    boxes = afdg.Value(int, default=0)
    label = afdg.Value(str, default="")

    @afdg.method
    async def add(self, label_bytes: int = 0) -> int:
        self.boxes.set(await self.boxes.get() + 1)
        self.label.set(label_bytes * "x")
        return await self.boxes.get()

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.boxes.get()


@afdg.agent("store.v1.Shelf", indexes=["boxes"])
class Shelf(Stock):
    pass


@afdg.agent("store.v1.Cooler", indexes=["boxes"], expire_after=EXPIRY_SECONDS)
class Cooler(Stock):
    pass


@afdg.agent("store.v1.Stocker")
class Stocker(afdg.Agent):
    @afdg.method(transaction=True)
    async def fill(self, shelves: list[str], label_bytes: int = 0, busy_ms: int = 0) -> list[int]:
        boxes = await asyncio.gather(*(self.ctx.call(Shelf.at(key).add(label_bytes)) for key in shelves))
        time.sleep(busy_ms / 1000)
        return boxes

    @afdg.method(transaction=True)
    async def cool(self, coolers: list[str], busy_ms: int = 0, refuse: bool = False) -> list[int]:
        boxes = await asyncio.gather(*(self.ctx.call(Cooler.at(key).add()) for key in coolers))
        time.sleep(busy_ms / 1000)
        if refuse:
            raise afdg.Refused("WARM", "the goods have become warm")
        return boxes
