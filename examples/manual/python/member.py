import afdg


@afdg.agent("member.v1.Member")
class Member(afdg.Agent):
    name = afdg.Value(str, default="")

    @afdg.method
    async def join(self, name: str) -> str:
        self.name.set(name)
        return f"Welcome, {name}"

    @afdg.method
    async def leave(self) -> None:
        self.ctx.delete_self()
