"""An order with a method of each kind that a rule must name. checkouts.ts has an internal one too."""

from dataclasses import dataclass

import afdg


@dataclass
class Refund:
    cents: int = 1


@afdg.agent("python.v1.Checkout", topics=[afdg.Topic("refunds")])
class Checkout(afdg.Agent):
    cents = afdg.Value(int, default=0)
    payment = afdg.Promise(int)

    @afdg.method
    async def pay(self) -> None:
        paid = await (await self.payment.create()).wait(600)
        self.ctx.send(Checkout.at(self.ctx.key).credit(paid))

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.cents.get()

    @afdg.method(internal=True)
    async def credit(self, cents: int = 1) -> None:
        self.cents.set(await self.cents.get() + cents)

    @afdg.method(internal=True)
    async def watch(self) -> afdg.Updates[int]:
        return afdg.Updates.latest(await self.cents.get())

    @afdg.method(subscribe=afdg.Subscribe("refunds", format="json", id_header="refund-id"))
    async def refunded(self, refund: Refund) -> None:
        self.cents.set(await self.cents.get() + refund.cents)

    @afdg.method(http=afdg.Http())
    async def hook(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        self.cents.set(int(request.body))
        return afdg.HttpResponse()
