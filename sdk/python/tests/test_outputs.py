"""Mistakes with outputs, named limits and expiry."""

import pytest

import afdg
from afdg import TestGrid


@afdg.agent("test.v1.Emitter")
class Emitter(afdg.Agent):
    numbers = afdg.Output(int)

    @afdg.method
    async def outside(self) -> None:
        self.numbers.emit(1)

    @afdg.method
    async def wrong_type(self) -> None:
        await self.ctx.run("emit", lambda: self.numbers.emit("one"), attempts=3)

    @afdg.method
    async def limited(self, limit: str) -> int:
        return await self.ctx.run("ask", lambda: 1, limit=limit)


def test_only_an_action_emits_and_only_values_of_the_type():
    with TestGrid(Emitter) as grid:
        with pytest.raises(Exception, match="only an action can emit to 'numbers'"):
            grid.call(Emitter.at("a").outside())
        with pytest.raises(afdg.Refused, match="a chunk of 'numbers' can't be encoded") as raised:
            grid.call(Emitter.at("a").wrong_type())
        assert raised.value.reason == "CHUNK_INVALID"


def test_an_empty_name_is_not_the_absence_of_a_limit():
    with TestGrid(Emitter) as grid:
        assert grid.call(Emitter.at("a").limited("model")) == 1
        with pytest.raises(afdg.Refused, match="the name of a limit needs 1 to 128 bytes"):
            grid.call(Emitter.at("a").limited(""))


@pytest.mark.parametrize("time", [0, 0.5, -1, "30d"])
def test_an_expiry_needs_at_least_a_second(time):
    with pytest.raises(Exception, match="expire_after"):

        @afdg.agent("test.v1.Brief", expire_after=time)
        class Brief(afdg.Agent):
            @afdg.method
            async def touch(self) -> None: ...

        TestGrid(Brief).close()
