"""A stored model whose serializers and validators would change it."""

from pydantic import BaseModel, Field, SecretStr, field_serializer, field_validator

import afdg


class Plan(BaseModel):
    name: str = "free"


class Trial(Plan):
    days: int = 30


class Account(BaseModel):
    pin: str = Field("", exclude=True)
    password: SecretStr
    card: str
    cents: int
    plan: Plan = Plan()

    @field_serializer("card")
    def mask(self, card: str) -> str:
        return f"****{card[-2:]}"

    @field_validator("cents")
    @classmethod
    def from_euros(cls, euros: int) -> int:
        return euros * 100


@afdg.agent("python.v1.Accounts")
class Accounts(afdg.Agent):
    account = afdg.Value(Account)

    @afdg.method
    async def open(self, is_trial: bool = False) -> str:
        plan = Trial() if is_trial else Plan()
        try:
            self.account.set(Account(pin="1234", password="s3", card="424242", cents=7, plan=plan))
        except afdg.CallError as error:
            return str(error)
        return "opened"

    @afdg.method
    async def touch(self) -> str:
        self.account.set(account := await self.account.get())
        return f"{account.pin} {account.password.get_secret_value()} {account.card} {account.cents}"
