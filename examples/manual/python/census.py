from dataclasses import dataclass

import afdg


@dataclass
class Total:
    missing: int
    units: int


@afdg.agent("census.v1.Report")
class Report(afdg.Agent):
    total = afdg.Value(Total, default=Total(0, 0))

    @afdg.method
    async def ask(self, stores: list[str]) -> None:
        total = await self.total.get()
        self.total.set(Total(total.missing + len(stores), total.units))
        for store in stores:
            self.ctx.send(Store.at(store).count(self.ctx.key))

    @afdg.method
    async def add(self, units: int) -> None:
        total = await self.total.get()
        self.total.set(Total(total.missing - 1, total.units + units))

    @afdg.method(read_only=True)
    async def get(self) -> Total:
        return await self.total.get()


@afdg.agent("census.v1.Store")
class Store(afdg.Agent):
    stock = afdg.Value(int, default=10)

    @afdg.method
    async def count(self, report: str) -> None:
        self.ctx.send(Report.at(report).add(await self.stock.get()))
