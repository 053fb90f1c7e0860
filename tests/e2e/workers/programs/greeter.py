"""An agent whose code changes while it runs. greeter.ts has the same agent."""

from dataclasses import dataclass

import afdg
from greeting import GREETING


@dataclass
class Reply:
    text: str
    count: int


@afdg.agent("python.v1.Greeter")
class Greeter(afdg.Agent):
    count = afdg.Value(int, default=0)

    @afdg.method
    async def greet(self) -> Reply:
        count = await self.count.get() + 1
        self.count.set(count)
        return Reply(f"{GREETING}, {self.ctx.key}", count)
