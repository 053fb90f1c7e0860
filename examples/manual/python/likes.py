import asyncio

import afdg

PARTS = 8


@afdg.agent("likes.v1.Counter")
class Counter(afdg.Agent):
    count = afdg.Value(int, default=0)

    @afdg.method
    async def add(self) -> None:
        self.count.set(await self.count.get() + 1)

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.count.get()


@afdg.agent("likes.v1.Post")
class Post(afdg.Agent):
    @afdg.method(read_only=True)
    async def get(self) -> int:
        parts = [Counter.at(f"{self.ctx.key}/{number}") for number in range(PARTS)]
        return sum(await asyncio.gather(*(self.ctx.call(part.get()) for part in parts)))
