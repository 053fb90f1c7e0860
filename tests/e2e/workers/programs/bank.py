"""Customers and accounts. bank.ts has the same agents."""

import asyncio
import urllib.request
from dataclasses import dataclass

import afdg

# These errors of a call have no effect on the payee.
UNPAID = {"CALL_CYCLE"}
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass
class Total:
    count: int
    cents: int


@dataclass
class Payee:
    language: str
    account: str


@dataclass
class Receipt:
    paid: list[int]


@afdg.agent("python.v1.Customer")
class Customer(afdg.Agent):
    total = afdg.Value(Total, default=Total(0, 0))

    @afdg.method
    async def buy(self, cents: int) -> Total:
        before = await self.total.get()
        total = Total(before.count + 1, before.cents + cents)
        self.total.set(total)
        return total

    @afdg.method(read_only=True)
    async def get_caller(self) -> str:
        return self.ctx.caller or ""


@afdg.agent("typescript.v1.Account", remote=True)
class TypeScriptAccount(afdg.Agent):
    @afdg.method
    async def deposit(self, cents: int) -> None:
        raise NotImplementedError


@afdg.agent("python.v1.Account")
class Account(afdg.Agent):
    balance = afdg.Value(int, default=0)

    @afdg.method
    async def deposit(self, cents: int) -> None:
        self.balance.set(await self.balance.get() + cents)

    @afdg.method
    async def transfer(self, payees: list[Payee], quotes_url: str) -> Receipt:
        """Pays each payee the amount that an outside service quotes."""
        payments = (self._pay(payee, f"{quotes_url}/{index}", index) for index, payee in enumerate(payees))
        paid = await asyncio.gather(*payments)
        self.balance.set(await self.balance.get() - sum(paid))
        return Receipt(paid)

    async def _pay(self, payee: Payee, url: str, index: int) -> int:
        def quote(idempotency_key: str) -> int:
            request = urllib.request.Request(url, headers={"idempotency-key": idempotency_key})
            with DIRECT.open(request) as response:
                return int(response.read())

        # The tasks then need different numbers of rounds, and the node may have prefetched this value.
        if index % 2 == 0:
            await self.balance.get()
        cents = await self.ctx.run(f"quote-{index}", quote, attempts=3)
        account = Account if payee.language == "python" else TypeScriptAccount
        try:
            await self.ctx.call(account.at(payee.account).deposit(cents))
        except afdg.GridError as error:
            if error.reason not in UNPAID:
                raise
            return 0
        return cents
