"""Agents that put a text wherever the grid can keep one."""

import afdg


class Person(afdg.Agent):
    name = afdg.Value(str, default="")
    notes = afdg.List(str)
    turns = afdg.Value(int, default=0)
    answer = afdg.Promise(str)

    @afdg.method
    async def set(self, text: str) -> str:
        self.ctx.log.warning("is called %s", text)
        self.name.set(text)
        self.notes.push(text * 500)
        self.turns.set(await self.turns.get() + 1)
        return text

    @afdg.method
    async def work(self, text: str, seconds: float = 0) -> str:
        result = await self.ctx.run("echo", lambda _: text)
        await self.ctx.sleep(seconds)
        return result

    @afdg.method
    async def invite(self) -> str:
        """Draws its code again after the wait."""
        code = str(self.ctx.uuid())
        self.name.set(code)
        await self.ctx.wait(await self.answer.create(), 600)
        return code

    @afdg.method
    async def refuse(self, text: str) -> None:
        raise afdg.Refused("NO", f"not for {text}")

    @afdg.method
    async def fail(self, text: str) -> None:
        raise ValueError(text)

    @afdg.method
    async def remind(self, text: str) -> None:
        self.ctx.send(type(self).at(self.ctx.key).set(text), delay=3_600)

    @afdg.method
    async def leave(self, password: str) -> str:
        await self.ctx.run("check", lambda _: password)
        self.ctx.delete_self()
        return "goodbye"

    @afdg.method
    async def forget(self) -> None:
        self.ctx.delete_self()

    @afdg.method(read_only=True)
    async def count(self) -> int:
        return await self.turns.get()


@afdg.agent("python.v1.Customer", release_while_waiting=True, indexes=["name"], send_attempts_max=1)
class Customer(Person): ...


@afdg.agent("python.v1.Guest", release_while_waiting=True, expire_after=5)
class Guest(Person): ...


@afdg.agent("python.v1.Desk")
class Desk(afdg.Agent):
    answer = afdg.Promise(str)

    @afdg.method(transaction=True)
    async def close(self, key: str) -> None:
        await self.ctx.call(Customer.at(key).forget())

    @afdg.method
    async def greet(self, key: str) -> int:
        """Holds its turn after the call, so that a new leader has to repeat the call."""
        name = await self.ctx.call(Customer.at(key).set("a name"))
        await self.ctx.wait(await self.answer.create(), 600)
        return len(name)
