from dataclasses import dataclass

import afdg


@dataclass
class Deposited:
    cents: int


@dataclass
class Closed:
    pass


@dataclass
class Account:
    cents: int = 0

    def apply(self, event: Deposited | Closed) -> None:
        self.cents = self.cents + event.cents if isinstance(event, Deposited) else 0


@afdg.agent(
    "savings.v1.Savings", topics=[afdg.Topic("ledger"), afdg.Topic("deposits")], indexes=["state.cents"]
)
class Savings(afdg.Agent):
    history = afdg.Events(Account, Account.apply, version=1, topic="ledger")

    @afdg.method(subscribe=afdg.Subscribe("deposits", format="json"))
    async def on_deposit(self, event: Deposited) -> None:
        await self.history.emit(event)

    @afdg.method
    async def watch(self) -> afdg.Updates[Account]:
        return afdg.Updates.latest(await self.history.state())
