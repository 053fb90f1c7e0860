import afdg


@afdg.agent("till.v1.Till", topics=[afdg.Topic("sales", retain="30d")])
class Till(afdg.Agent):
    cash = afdg.Value(int, default=0)

    @afdg.method
    async def sell(self, product: str, cents: int) -> None:
        self.cash.set(await self.cash.get() + cents)
        self.ctx.publish_json("sales", {"cents": cents, "product": product})
