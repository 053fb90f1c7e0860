"""The version after club.py. It has new fields, which precede old ones, and a new method."""

from dataclasses import dataclass

import afdg


@dataclass
class Card:
    points: int
    room: str = "hall"


@dataclass
class Visit:
    room: str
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


@afdg.agent("club.v1.Member", version=2)
class Member(afdg.Agent):
    card = afdg.Value(Card, default=Card(0, "hall"))

    @afdg.method
    async def visit(self, *, room: str = "", points: int) -> Visit:
        before = await self.card.get()
        card = Card(before.points + points, room or before.room)
        self.card.set(card)
        return Visit(card.room, card.points, await self.ctx.call(Door.at(self.ctx.key).enter()))

    @afdg.method(read_only=True)
    async def get_card(self) -> Card:
        return await self.card.get()
