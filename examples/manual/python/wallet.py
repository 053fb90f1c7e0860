from dataclasses import dataclass

import afdg


@dataclass
class Amount:
    cents: int


async def notify(idempotency_key: str) -> None:
    print(idempotency_key)  # Any I/O or library.


@afdg.agent("bank.v1.Wallet")
class Wallet(afdg.Agent):
    balance = afdg.Value(int, default=0)

    @afdg.method
    async def add(self, cents: int) -> Amount:
        cents += await self.balance.get()
        if cents < 0:
            raise afdg.Refused("SHORT", "not enough money")
        self.balance.set(cents)
        return Amount(cents)

    @afdg.method
    async def give(self, to: list[str], cents: int) -> Amount:
        if cents <= 0:
            raise afdg.Refused("NOT_POSITIVE", "a gift is at least one cent")
        left = await self.add(-cents * len(to))
        for key in to:
            self.ctx.send(Wallet.at(key).add(cents))  # Committed together with the debit.
        await self.ctx.run("notify", notify)
        return left
