"""Tills whose transactions can be slow, scheduled, or change their code. The tests of deployments edit it."""

import asyncio
import time
from datetime import timedelta

import afdg

EDITION = 1


@afdg.agent("shop.v1.Till")
class Till(afdg.Agent):
    cents = afdg.Value(int, default=0)

    @afdg.method
    async def add(self, cents: int) -> int:
        """Returns the edition."""
        if (after := await self.cents.get() + cents) < 0:
            raise afdg.Refused("SHORT", "the till has too little")
        self.cents.set(after)
        return EDITION

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.cents.get()

    @afdg.method(transaction=True)
    async def pay(self, payees: list[str], cents: int, busy_ms: int = 0) -> list[int]:
        """Computes for `busy_ms` after each payment. Returns the editions of all turns."""
        editions = []
        for payee in payees:
            editions.append(await self.ctx.call(Till.at(payee).add(cents)))
            time.sleep(busy_ms / 1000)
        return [*editions, await self.add(-cents * len(payees))]

    @afdg.method
    async def pay_by_schedule(self, payee: str) -> None:
        self.ctx.schedule("pay", Till.at(self.ctx.key).pay_next(payee), every=timedelta(seconds=1))

    @afdg.method(transaction=True)
    async def pay_next(self, payee: str) -> None:
        await self.pay([payee], 1)
        if await self.get() == 0:
            self.ctx.cancel_schedule("pay")

    @afdg.method(read_only=True, transaction=True)
    async def get_total(self, others: list[str]) -> int:
        calls = (self.ctx.call(Till.at(other).get()) for other in others)
        return await self.get() + sum(await asyncio.gather(*calls))

    @afdg.method(read_only=True, transaction=True)
    async def add_while_reading(self, other: str) -> None:
        await self.ctx.call(Till.at(other).add(1))

    @afdg.method(transaction=True)
    async def ask_who(self, other: str) -> str:
        """Returns the caller that another till sees."""
        return await self.ctx.call(Till.at(other).ask_who("")) if other else str(self.ctx.caller)
