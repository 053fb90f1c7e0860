from dataclasses import dataclass

import afdg


@dataclass
class Profile:
    name: str


@afdg.agent("club.v1.Member")
class Member(afdg.Agent):
    profile = afdg.Value(Profile, default=Profile("nobody"))
    cents = afdg.Value(int)

    @afdg.method
    async def join(self, name: str, cents: int) -> None:
        self.profile.set(Profile(name))
        self.cents.set(cents)

    @afdg.method(read_only=True)
    async def get(self) -> str:
        profile = await self.profile.get()
        return f"{profile.name} pays {await self.cents.get() or 0}"
