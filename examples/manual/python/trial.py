from datetime import timedelta

import afdg


@afdg.agent("trial.v1.Trial", release_while_waiting=True)
class Trial(afdg.Agent):
    plan = afdg.Value(str)
    upgraded = afdg.NamedPromise(str)

    @afdg.method
    async def start(self) -> str:
        if await self.plan.get() is not None:
            raise afdg.Refused("STARTED", "there is one trial per customer", final=True)
        self.plan.set("trial")
        self.ctx.send_named("reminder", Trial.at(self.ctx.key).remind(), delay=timedelta(days=11))
        await self.upgraded.wait(timedelta(days=14))
        # `upgrade` may also have run just after the timeout.
        chosen = await self.upgraded.peek()
        plan = "expired" if chosen is None else chosen
        self.ctx.cancel_send("reminder")
        self.plan.set(plan)
        return plan

    @afdg.method
    async def upgrade(self, plan: str) -> None:
        if await self.plan.get() != "trial" or not await self.upgraded.complete(plan):
            raise afdg.Refused("NO_TRIAL", "no trial is running", final=True)

    @afdg.method
    async def remind(self) -> None:
        self.ctx.log.info("the trial ends in three days")
