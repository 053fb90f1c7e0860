"""Agents of users who don't trust each other. Some methods fail with a secret."""

import asyncio
import os
import time

import afdg

SECRET = "https://provider.example/?key=sk_secret"


def ask_provider() -> str:
    raise OSError(f"403 for {SECRET}")


async def ask_slow_provider() -> None:
    await asyncio.sleep(3_600)


def wait_for_file(path: str) -> None:
    while not os.path.exists(path):
        time.sleep(0.05)


@afdg.agent("python.v1.Tenant", release_while_waiting=True)
class Tenant(afdg.Agent):
    notes = afdg.List(str)
    refusal = afdg.Value(str, default="")

    @afdg.method
    async def note(self, text: str) -> None:
        self.ctx.log.info("noted %s", text)
        self.notes.push(text)

    @afdg.method(http=afdg.Http(id_header="x-id", wait_ms=100))
    async def hook(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        await self.ctx.run("hold", lambda: wait_for_file(request.body.decode()), timeout=600)
        self.notes.push("hook")
        return afdg.HttpResponse(body=" ".join([*self.ctx.claims("org"), *await self.notes.range()]).encode())

    @afdg.method
    async def forget(self) -> None:
        self.notes.clear()

    @afdg.method
    async def watch(self, padding: str = "") -> afdg.Updates[str]:
        if "fail" in await self.notes.range(-1):
            raise RuntimeError(SECRET)
        return await afdg.Updates.follow(self.notes)

    @afdg.method
    async def wait(self, seconds: float, padding: str = "") -> None:
        try:
            await self.ctx.sleep(seconds)
        except afdg.CallError as error:
            self.refusal.set(str(error))
            if seconds < 1:
                raise

    @afdg.method
    async def get_refusal(self) -> str:
        return await self.refusal.get()

    @afdg.method
    async def hold(self, until: str) -> None:
        await self.ctx.run("hold", lambda: wait_for_file(until), timeout=600)

    @afdg.method
    async def linger(self) -> None:
        await self.ctx.run("linger", ask_slow_provider, timeout=600)

    @afdg.method
    async def pass_on(self) -> None:
        self.ctx.send(Tenant.at(f"{self.ctx.key}:next").linger())

    @afdg.method(http=afdg.Http())
    async def ping(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        return afdg.HttpResponse(body=b"pong")

    @afdg.method(read_only=True)
    async def who(self) -> list[str]:
        return [self.ctx.caller or "", *self.ctx.claims("org"), *self.ctx.claims("role"), *self.ctx.metadata]

    @afdg.method
    async def fail(self, how: str) -> None:
        if how == "action":
            await self.ctx.run("ask", ask_provider)
        elif how == "call":
            await self.ctx.call(Tenant.at("sk_secret").fail("handler"))
        elif how == "refusal":
            raise afdg.Refused("SOLD_OUT", "all seats are taken")
        raise RuntimeError(SECRET)
