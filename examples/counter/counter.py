"""The counter of src/lib.rs in Python, for `afdg bench --worker`."""

from dataclasses import dataclass

import afdg


@dataclass
class Count:
    value: int


@afdg.agent("counter.python.v1.Counter")
class Counter(afdg.Agent):
    """A counter that can go up and down."""

    value = afdg.Value(int, default=0)

    @afdg.method
    async def add(self, delta: int) -> Count:
        value = await self.value.get() + delta
        if not -(2**63) <= value < 2**63:
            raise afdg.Refused("COUNT_OVERFLOW", "the count would exceed 64 bits")
        self.value.set(value)
        return Count(value)

    @afdg.method(read_only=True)
    async def get(self) -> Count:
        return Count(await self.value.get())
