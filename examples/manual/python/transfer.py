import afdg


@afdg.agent("transfer.v1.Account")
class Account(afdg.Agent):
    balance = afdg.Value(int)  # `None` until the account is opened.

    @afdg.method
    async def open(self, cents: int) -> None:
        if cents < 0 or await self.balance.get() is not None:
            raise afdg.Refused("NOT_OPENED", "the account exists, or the amount is negative", final=True)
        self.balance.set(cents)

    @afdg.method
    async def transfer(self, to: str, cents: int) -> int:
        balance = await self.get()
        if not 0 < cents <= balance:
            raise afdg.Refused("BAD_AMOUNT", f"the amount must be from 1 to {balance}", final=True)
        # One commit has the debit and the send.
        self.balance.set(balance - cents)
        self.ctx.send(Account.at(to).receive(self.ctx.key, cents))
        return balance - cents

    @afdg.method
    async def receive(self, sender: str, cents: int) -> None:
        balance = await self.balance.get()
        if balance is None:
            # A refusal would not return the money.
            self.ctx.send(Account.at(sender).receive(self.ctx.key, cents))
        else:
            self.balance.set(balance + cents)

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.balance.get() or 0
