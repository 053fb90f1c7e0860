import afdg


@afdg.agent("library.v1.Book")
class Book(afdg.Agent):
    holder = afdg.Value(str)

    @afdg.method
    async def lend(self, member: str) -> None:
        holder = await self.holder.get()
        if holder is not None:
            raise afdg.Refused("LENT", f"{holder} has this book", final=True)
        self.holder.set(member)

    @afdg.method
    async def release(self) -> None:
        self.holder.clear()

    @afdg.method(read_only=True)
    async def get_holder(self) -> str:
        return await self.holder.get() or "nobody"


@afdg.agent("library.v1.Member")
class Member(afdg.Agent):
    titles = afdg.Value(list[str], default=[])

    @afdg.method
    async def borrow(self, title: str) -> None:
        # If the book refuses, this handler ends with the same refusal.
        await self.ctx.call(Book.at(title).lend(self.ctx.key))
        self.titles.set([*await self.titles.get(), title])

    @afdg.method
    async def give_back(self, title: str) -> None:
        titles = await self.titles.get()
        if title in titles:
            self.titles.set([other for other in titles if other != title])
            self.ctx.send(Book.at(title).release())
