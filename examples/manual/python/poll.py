from dataclasses import dataclass

import afdg

OPTIONS = ["pizza", "sushi", "salad"]


@dataclass
class Results:
    votes: dict[str, int]


@afdg.agent("poll.v1.Poll")
class Poll(afdg.Agent):
    votes = afdg.Value(dict[str, int], default=dict.fromkeys(OPTIONS, 0))

    @afdg.method
    async def vote(self, option: str) -> None:
        votes = await self.votes.get()
        if option not in votes:
            raise afdg.Refused("NO_SUCH_OPTION", "this is not on the menu", final=True)
        votes[option] += 1
        self.votes.set(votes)

    @afdg.method
    async def watch(self) -> afdg.Updates[Results]:
        return afdg.Updates.latest(Results(await self.votes.get()))
