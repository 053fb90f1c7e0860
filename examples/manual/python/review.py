import asyncio

import afdg

DAY = 86_400


async def fetch_score() -> int:
    return 7  # In place of a request to a service.


@afdg.agent("review.v1.Review", release_while_waiting=True)
class Review(afdg.Agent):
    approvals = afdg.Signal(str)

    @afdg.method
    async def run(self) -> str:
        score = asyncio.create_task(self.ctx.run("score", fetch_score))
        timer = asyncio.create_task(self.ctx.sleep(30))
        await asyncio.wait([score, timer], return_when=asyncio.FIRST_COMPLETED)
        known = score.result() if score.done() and not score.exception() else "unknown"
        score.cancel()
        timer.cancel()

        names = [await self.approvals.wait(DAY) or "nobody" for _ in range(2)]
        return f"score {known}, approved by {' and '.join(names)}"

    @afdg.method
    async def approve(self, name: str) -> None:
        await self.approvals.send(name)
