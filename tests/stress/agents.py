"""The agents in Python of afdg-stress. Their messages have the encoding of those of `counter.v1.Counter`."""

import time
from dataclasses import dataclass

import afdg


@dataclass
class Count:
    value: int


@afdg.agent("stress.v1.Counter")
class Counter(afdg.Agent):
    value = afdg.Value(int, default=0)

    @afdg.method
    async def add(self, delta: int) -> Count:
        value = await self.value.get() + delta
        self.value.set(value)
        return Count(value)

    @afdg.method
    async def work(self, microseconds: int) -> Count:
        """Computes for that long, and adds 1."""
        end = time.thread_time() + microseconds / 1e6
        while time.thread_time() < end:
            pass
        return await self.add(1)

    @afdg.method(read_only=True)
    async def get(self) -> Count:
        return Count(await self.value.get())


@afdg.agent("stress.v1.Proxy")
class Proxy(afdg.Agent):
    @afdg.method
    async def add(self, delta: int) -> Count:
        """Adds to the counter with the same key. A turn that loses its worker must not add twice."""
        return await self.ctx.call(Counter.at(self.ctx.key).add(delta))


@afdg.agent("stress.v1.Neighbour")
class Neighbour(afdg.Agent):
    @afdg.method
    async def add(self, delta: int) -> Count:
        """Shares the workers of the other types, and nothing else."""
        return Count(delta)
