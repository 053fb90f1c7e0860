from dataclasses import dataclass

import afdg


@dataclass
class Entry:
    cents: int
    note: str


@dataclass
class Balance:
    cents: int = 0

    def apply(self, event: Entry) -> None:
        self.cents += event.cents


@afdg.agent("ledger.v1.Ledger")
class Ledger(afdg.Agent):
    entries = afdg.Events(Balance, Balance.apply, version=1)

    @afdg.method
    async def book(self, cents: int, note: str) -> Balance:
        before = await self.entries.state()
        if before.cents + cents < 0:
            raise afdg.Refused("SHORT", "not enough money", final=True)
        return await self.entries.emit(Entry(cents, note))
