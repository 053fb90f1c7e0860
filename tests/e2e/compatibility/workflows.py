"""The workflows that wait in the fixtures of earlier formats. workflows.ts has the same.

Their steps are stored there, and must not change.
"""

import asyncio
import uuid
from dataclasses import dataclass

import afdg

LONG = 86_400
SHORT_MS = 300


@dataclass
class Receipt:
    id: str


@afdg.agent("python.v1.Order", release_while_waiting=True)
class Order(afdg.Agent):
    first, second, third = (afdg.NamedPromise(str) for _ in range(3))
    stages = afdg.List(int)

    @afdg.method
    async def run(self, log: str) -> str:
        """Returns the results of its actions, which also append them to the file `log`."""

        def note(text: str) -> Receipt:
            with open(log, "a") as file:
                file.write(text + "\n")
            return Receipt(text)

        def decline() -> None:
            raise afdg.Refused("DECLINED", note(str(uuid.uuid4())).id)

        async def act(name: str, text: str = "") -> str:
            return (await self.ctx.run(name, lambda: note(text or str(uuid.uuid4())), returns=Receipt)).id

        results = []
        for stage in range(3):
            own = str(self.ctx.uuid())
            self.stages.push(stage)
            helper = self.ctx.call(Order.at(f"{self.ctx.key}-helper").count())
            first, _, _ = await asyncio.gather(act(f"a{stage}"), act(f"b{stage}", own), helper)
            try:
                await self.ctx.run(f"c{stage}", decline)
            except afdg.Refused as error:
                results += [first, own, error.message]
            await asyncio.gather(self.ctx.sleep(0.02), self.ctx.sleep(0.01))
            _, last = await asyncio.gather(self.gate(stage).wait(LONG), act(f"d{stage}"))
            results.append(last)
        return " ".join([*results, str(await self.stages.len())])

    @afdg.method
    async def open(self, stage: int) -> None:
        await self.gate(stage).complete("open")

    @afdg.method
    async def count(self) -> int:
        return await self.stages.len()

    def gate(self, stage):
        return [self.first, self.second, self.third][stage]


@afdg.agent("python.v1.Tally")
class Tally(afdg.Agent):
    texts = afdg.List(str)

    @afdg.method
    async def add(self, text: str) -> None:
        self.texts.push(text)

    @afdg.method
    async def read(self) -> str:
        return ", ".join(await self.texts.range())

    @afdg.method
    async def watch(self) -> afdg.Updates[str]:
        updates = await afdg.Updates.follow(self.texts)
        return updates.end() if await self.texts.len() == 3 else updates


class Timers(afdg.Agent):
    @afdg.method
    async def run(self, milliseconds: int) -> str:
        """Runs three groups of parallel timers. Returns the order of each, and adds it to a tally."""
        orders = []
        for longest_ms in [3 * SHORT_MS, milliseconds, 3 * SHORT_MS]:
            orders.append(await self.race(longest_ms))
            await self.ctx.call(Tally.at(self.ctx.key).add(orders[-1]))
        return ", ".join(orders)

    async def race(self, longest_ms: int) -> str:
        ended = []

        async def sleep(name: str, milliseconds: int) -> None:
            await self.ctx.sleep(milliseconds / 1000)
            ended.append(name)

        await asyncio.gather(sleep("3", longest_ms), sleep("2", 2 * SHORT_MS), sleep("1", SHORT_MS))
        return " ".join(ended)


@afdg.agent("python.v1.Releasing", release_while_waiting=True)
class Releasing(Timers): ...


@afdg.agent("python.v1.Holding")
class Holding(Timers): ...
