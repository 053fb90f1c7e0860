"""Agents that ask a language model, and sessions that expire. writers.ts and writers.rs have the same."""

import asyncio
import urllib.request
from dataclasses import dataclass

import afdg

DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass
class Token:
    text: str
    is_first: bool


@afdg.agent("python.v1.Writer")
class Writer(afdg.Agent):
    tokens = afdg.Output(str)

    @afdg.method
    async def write(self, url: str, limit: str = "", timeout_ms: int = 60_000, copies: int = 1) -> str:
        def ask() -> str:
            words = []
            with DIRECT.open(url) as response:
                for line in response:
                    if (word := line.decode().strip()) == "END":
                        return " ".join(words)
                    self.tokens.emit(word * 100_000 if word == "HUGE" else word)
                    words.append(word)
            raise ConnectionError("the answer is incomplete")

        options = {"attempts": 2, "timeout": timeout_ms / 1000, "limit": limit or None}
        texts = await asyncio.gather(*(self.ctx.run(f"ask-{n}", ask, **options) for n in range(copies)))
        return texts[0]

    @afdg.method
    async def watch(self) -> afdg.Updates[Token]:
        return await afdg.Updates.follow(self.tokens, lambda chunk: Token(chunk.value, chunk.is_first))


@afdg.agent("python.v1.Session", expire_after=3, release_while_waiting=True)
class Session(afdg.Agent):
    notes = afdg.List(str)

    @afdg.method
    async def add(self, text: str, wait_ms: int = 0) -> None:
        self.notes.push(text)
        if wait_ms:
            await self.ctx.sleep(wait_ms / 1000)

    @afdg.method(read_only=True)
    async def get(self) -> str:
        return " ".join(await self.notes.range())
