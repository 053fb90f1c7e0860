"""Accounts whose transfers are transactions. vaults.ts has the same agents."""

import asyncio
from dataclasses import dataclass

import afdg


@dataclass
class Place:
    language: str
    account: str


@afdg.agent("typescript.v1.Vault", remote=True)
class TypeScriptVault(afdg.Agent):
    @afdg.method
    async def add(self, cents: int) -> None:
        raise NotImplementedError

    @afdg.method(read_only=True)
    async def get(self) -> int:
        raise NotImplementedError


@afdg.agent("python.v1.Vault")
class Vault(afdg.Agent):
    balance = afdg.Value(int, default=0)

    @afdg.method
    async def add(self, cents: int) -> None:
        if (balance := await self.get() + cents) < 0:
            raise afdg.Refused("SHORT", "the balance is too low")
        self.balance.set(balance)

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.balance.get()

    @afdg.method(transaction=True)
    async def pay(self, payees: list[Place], cents: int) -> None:
        """Pays first, so that a refusal has calls to undo."""
        for payee in payees:
            await self.ctx.call(type_of(payee).at(payee.account).add(cents))
        await self.add(-cents * len(payees))

    @afdg.method(read_only=True, transaction=True)
    async def get_total(self, others: list[Place]) -> int:
        calls = (self.ctx.call(type_of(other).at(other.account).get()) for other in others)
        return await self.get() + sum(await asyncio.gather(*calls))


def type_of(place: Place) -> type[Vault | TypeScriptVault]:
    return Vault if place.language == "python" else TypeScriptVault
