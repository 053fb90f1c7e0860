"""The first version of a program. club_2.py is the next one."""

from dataclasses import dataclass

import afdg


@dataclass
class Card:
    points: int


@dataclass
class Visit:
    points: int
    entries: int


@afdg.agent("club.v1.Door")
class Door(afdg.Agent):
    entries = afdg.Value(int, default=0)

    @afdg.method
    async def enter(self) -> int:
        entries = await self.entries.get() + 1
        self.entries.set(entries)
        return entries


@afdg.agent("club.v1.Member")
class Member(afdg.Agent):
    card = afdg.Value(Card, default=Card(0))

    @afdg.method
    async def visit(self, points: int) -> Visit:
        card = Card((await self.card.get()).points + points)
        self.card.set(card)
        return Visit(card.points, await self.ctx.call(Door.at(self.ctx.key).enter()))
