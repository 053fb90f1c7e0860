import afdg


@afdg.agent("loan.v1.Loan")
class Loan(afdg.Agent):
    left = afdg.Value(int, default=0)

    @afdg.method
    async def start(self, instalments: int, cron: str) -> None:
        if instalments < 1:
            raise afdg.Refused("NO_INSTALMENTS", "a loan has at least one instalment", final=True)
        self.left.set(instalments)
        pay = Loan.at(self.ctx.key).pay()
        self.ctx.schedule("pay", pay, cron=cron, zone="Europe/Berlin", missed="all")

    @afdg.method
    async def pay(self) -> None:
        left = max(await self.left.get() - 1, 0)
        self.left.set(left)
        if left == 0:
            self.ctx.cancel_schedule("pay")

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.left.get()
