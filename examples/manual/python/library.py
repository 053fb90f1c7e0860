import afdg


@afdg.agent("library.v1.Book")
class Book(afdg.Agent):
    holder = afdg.Value(str, default="nobody")

    @afdg.method
    async def lend(self, member: str) -> None:
        holder = await self.holder.get()
        if holder != "nobody":
            raise afdg.Refused("LENT", f"{holder} has this book", final=True)
        self.holder.set(member)

    @afdg.method
    async def release(self, member: str) -> None:
        if await self.holder.get() == member:
            self.holder.clear()

    @afdg.method(read_only=True)
    async def get_holder(self) -> str:
        return await self.holder.get()


@afdg.agent("library.v1.Member")
class Member(afdg.Agent):
    history = afdg.List(str)

    @afdg.method
    async def borrow(self, title: str) -> None:
        # If the book refuses, this handler ends with the same refusal.
        await self.ctx.call(Book.at(title).lend(self.ctx.key))
        self.history.push(title)

    @afdg.method
    async def give_back(self, title: str) -> None:
        self.ctx.send(Book.at(title).release(self.ctx.key))
