from dataclasses import dataclass

import afdg


@dataclass
class Profile:
    name: str
    language: str = "en"


@dataclass
class Fee:
    cents: int
    currency: str


@afdg.agent("club.v1.Member", version=2)
class Member(afdg.Agent):
    profile = afdg.Value(Profile, default=Profile("nobody"))
    cents = afdg.Value(int)
    fee = afdg.Value(Fee)

    @afdg.method
    async def join(self, name: str, cents: int) -> None:
        self.profile.set(Profile(name))
        self.write_fee(Fee(cents, "EUR"))

    @afdg.method(read_only=True)
    async def get(self) -> str:
        profile = await self.profile.get()
        fee = await self.read_fee()
        return f"{profile.name} ({profile.language}) pays {fee.cents} {fee.currency}"

    @afdg.method
    async def migrate(self) -> None:
        self.write_fee(await self.read_fee())

    async def read_fee(self) -> Fee:
        if (cents := await self.cents.get()) is not None:
            return Fee(cents, "EUR")
        return await self.fee.get() or Fee(0, "EUR")

    def write_fee(self, fee: Fee) -> None:
        self.fee.set(fee)
        self.cents.clear()
