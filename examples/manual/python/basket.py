from datetime import timedelta

import afdg


@afdg.agent("basket.v1.Basket", expire_after=timedelta(days=30))
class Basket(afdg.Agent):
    items = afdg.List(str)

    @afdg.method
    async def add(self, item: str) -> int:
        self.items.push(item)
        return await self.items.len()
