"""An agent pays directly and through another agent. Its first payments stay on their way for a day."""

from datetime import timedelta

import afdg


@afdg.agent("python.v1.Payer")
class Payer(afdg.Agent):
    payments = afdg.Value(int, default=0)
    received = afdg.Value(int, default=0)

    @afdg.method
    async def pay_twice(self) -> int:
        await self.ctx.call(Payer.at("relay").pay())
        return await self.pay()

    @afdg.method
    async def pay(self) -> int:
        earlier = await self.payments.get()
        self.payments.set(earlier + 1)
        self.ctx.send(Payer.at("payee").receive(), delay=0 if earlier else timedelta(days=1))
        return earlier + 1

    @afdg.method
    async def receive(self) -> None:
        self.received.set(await self.received.get() + 1)

    @afdg.method(read_only=True)
    async def count(self) -> int:
        return await self.received.get()
