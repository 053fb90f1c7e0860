"""A workflow that uses only what the release 141487df has. orders.ts has the same."""

import asyncio
import uuid
from dataclasses import dataclass

import afdg

LONG = 600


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
