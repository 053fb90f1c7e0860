from dataclasses import dataclass

import afdg


@dataclass
class Sale:
    product: str
    cents: int


@afdg.agent("revenue.v1.Product", topics=[afdg.Topic("sales", retain="forever")])
class Product(afdg.Agent):
    revenue = afdg.Value(int, default=0)

    @afdg.method(subscribe=afdg.Subscribe("sales", format="json", key="product"))
    async def on_sale(self, sale: Sale) -> None:
        self.revenue.set(await self.revenue.get() + sale.cents)

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.revenue.get()
