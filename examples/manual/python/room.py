from dataclasses import dataclass

import afdg


@dataclass
class Line:
    text: str


@afdg.agent("room.v1.Room")
class Room(afdg.Agent):
    lines = afdg.List(str)

    @afdg.method
    async def say(self, text: str) -> None:
        self.lines.push(text)

    @afdg.method
    async def watch(self) -> afdg.Updates[Line]:
        return await afdg.Updates.follow(self.lines, Line)
