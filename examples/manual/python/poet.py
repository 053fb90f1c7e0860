from collections.abc import AsyncIterator
from dataclasses import dataclass

import afdg


async def ask_model(topic: str) -> AsyncIterator[str]:
    for word in ["Ode", "to", topic]:  # In place of a request to a model.
        yield word


@dataclass
class Token:
    text: str
    is_first: bool


@afdg.agent("poet.v1.Poet")
class Poet(afdg.Agent):
    tokens = afdg.Output(str)

    @afdg.method
    async def write(self, topic: str) -> str:
        async def compose() -> str:
            words = []
            async for word in ask_model(topic):
                self.tokens.emit(word)
                words.append(word)
            return " ".join(words)

        return await self.ctx.run("compose", compose, attempts=3)

    @afdg.method
    async def watch(self) -> afdg.Updates[Token]:
        return await afdg.Updates.follow(self.tokens, lambda chunk: Token(chunk.value, chunk.is_first))
