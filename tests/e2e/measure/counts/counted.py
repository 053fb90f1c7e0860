"""The agents in Python of the loads."""

import afdg


@afdg.agent("counted.v1.Counter")
class Counter(afdg.Agent):
    value = afdg.Value(int, default=0)

    @afdg.method
    async def add(self, delta: int) -> int:
        value = await self.value.get() + delta
        self.value.set(value)
        return value

    @afdg.method
    async def run(self, steps: int) -> None:
        async def act() -> int:
            return 1

        for number in range(steps):
            await self.ctx.run(f"step-{number}", act)
