"""Two apps have a copy of this file, with their names swapped. Each reports both versions of numpy."""

import numpy

import afdg


@afdg.agent("other.v1.Library", remote=True)
class Other(afdg.Agent):
    @afdg.method
    async def version(self) -> str: ...


@afdg.agent("own.v1.Library")
class Library(afdg.Agent):
    @afdg.method
    async def version(self) -> str:
        assert numpy.arange(4).sum() == 6
        return numpy.__version__

    @afdg.method
    async def both(self) -> str:
        return f"{numpy.__version__} {await self.ctx.call(Other.at('a').version())}"
