"""The app that app_data.py deploys. The fixtures contain their own copies, so it may change."""

import asyncio
import os
from dataclasses import dataclass

import afdg

EDITION = 1
HOUR = 3_600
DAY = 24 * HOUR


@dataclass
class Loan:
    book: str


@afdg.agent("library.v1.Book", topics=[afdg.Topic("loans")], indexes=["loans"])
class Book(afdg.Agent):
    loans = afdg.Value(int, default=0)

    @afdg.method(subscribe=afdg.Subscribe("loans", format="json", key="book"))
    async def on_loan(self, loan: Loan) -> None:
        self.loans.set(await self.loans.get() + 1)

    @afdg.method
    async def lend(self) -> None:
        self.ctx.publish_json("loans", {"book": self.ctx.key})


@afdg.agent("library.v1.Diary")
class Diary(afdg.Agent):
    notes = afdg.List(str)

    @afdg.method
    async def add(self, text: str) -> None:
        self.notes.push(text)

    @afdg.method(read_only=True)
    async def read(self) -> str:
        return " ".join(await self.notes.range())


@afdg.agent("library.v1.Reader", release_while_waiting=True)
class Reader(afdg.Agent):
    approvals = afdg.Signal(str)

    @afdg.method(transaction=True)
    async def borrow(self, books: list[str]) -> int:
        await asyncio.gather(*(self.ctx.call(Book.at(book).lend()) for book in books))
        return EDITION

    @afdg.method
    async def apply(self) -> str:
        """Notes the results of an action, two signals and a timer, in the order in which they end."""

        async def check() -> None:
            await self.note(await self.ctx.run("check", lambda: os.environ["CHECKED_BY"], limit="checks"))
            for _ in range(2):
                await self.note(str(await self.approvals.wait(DAY)))

        async def sleep() -> None:
            await self.ctx.sleep(HOUR)
            await self.note("slept")

        await asyncio.gather(sleep(), check())
        return f"edition {EDITION}"

    async def note(self, text: str) -> None:
        await self.ctx.call(Diary.at(self.ctx.key).add(text))

    @afdg.method
    async def approve(self, name: str) -> None:
        await self.approvals.send(name)


@afdg.agent("library.v1.Visit", expire_after=HOUR)
class Visit(afdg.Agent):
    is_open = afdg.Value(bool, default=False)

    @afdg.method
    async def open(self) -> None:
        self.is_open.set(True)
