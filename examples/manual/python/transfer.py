import asyncio

import afdg


@afdg.agent("transfer.v1.Account")
class Account(afdg.Agent):
    balance = afdg.Value(int)  # `None` until the account is opened.

    @afdg.method
    async def open(self, cents: int) -> None:
        if cents < 0 or await self.balance.get() is not None:
            raise afdg.Refused("NOT_OPENED", "the account exists, or the amount is negative", final=True)
        self.balance.set(cents)

    @afdg.method(transaction=True)
    async def transfer(self, to: str, cents: int) -> int:
        balance = await self.get()
        if not 0 < cents <= balance:
            raise afdg.Refused("BAD_AMOUNT", f"the amount must be from 1 to {balance}", final=True)
        self.balance.set(balance - cents)
        await self.ctx.call(Account.at(to).receive(cents))
        return balance - cents

    @afdg.method
    async def receive(self, cents: int) -> None:
        balance = await self.balance.get()
        if balance is None:
            raise afdg.Refused("NO_ACCOUNT", "the receiver has no account", final=True)
        self.balance.set(balance + cents)

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.balance.get() or 0

    @afdg.method(read_only=True, transaction=True)
    async def get_total(self, others: list[str]) -> int:
        balances = await asyncio.gather(*(self.ctx.call(Account.at(key).get()) for key in others))
        return await self.get() + sum(balances)
