"""Workflows whose waits, actions and calls overlap. flows.ts and tests/conformance/flows.rs have the same."""

import asyncio
import os
import urllib.request

import afdg

LONG = 600
# Selects the code of the workflow `changing`: old, broken or patched.
CODE = os.environ.get("FLOWS_CODE")
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Flows(afdg.Agent):
    notes = afdg.List(str)
    answer = afdg.Promise(str)
    ready = afdg.NamedPromise(int)
    numbers = afdg.Signal(int)

    @afdg.method
    async def run(self, flow: str, text: str = "", number: int = 0) -> str:
        names = await getattr(self, "flow_" + flow.replace("-", "_"))(text, number)
        return " ".join(map(str, names or []))

    async def ask(self, url, name, **options):
        """Asks the provider in an action, and returns that action's name."""
        await self.ctx.run(name, lambda key: DIRECT.open(f"{url}/{name}?{key}").close(), **options)
        return name

    async def helper(self, flow, text):
        return await self.ctx.call(Holding.at(f"{self.ctx.key}-{flow}").run(flow, text))

    async def after(self, milliseconds, name):
        await self.ctx.sleep(milliseconds / 1000)
        return name

    async def race(self, work, milliseconds):
        tasks = [asyncio.create_task(one) for one in [work, self.after(milliseconds, "timer")]]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return [done.pop().result()]

    async def flow_note(self, text, _):
        self.notes.push(text)

    async def flow_notes(self, *_):
        return await self.notes.range()

    async def flow_ask(self, url, _):
        return [await self.ask(url, "call")]

    async def flow_refuse(self, *_):
        raise afdg.Refused("NO", "no")

    async def flow_complete(self, _, number):
        await self.ready.complete(number)

    async def flow_send(self, _, number):
        await self.numbers.send(number)

    async def flow_sleeps(self, _, milliseconds):
        ended = []

        async def sleep(factor):
            ended.append(await self.after(factor * milliseconds, factor))

        await asyncio.gather(sleep(3), sleep(2), sleep(1))
        return ended

    async def flow_sleeps_and_action(self, url, milliseconds):
        ended, name = await asyncio.gather(self.flow_sleeps(url, milliseconds), self.ask(url, "action"))
        return [*ended, name]

    async def flow_first(self, _, milliseconds):
        return await self.race(self.after(LONG * 1000, "long"), milliseconds)

    async def flow_action_or_timer(self, url, milliseconds):
        return await self.race(self.ask(url, "action"), milliseconds)

    async def flow_call_or_timer(self, url, milliseconds):
        return await self.race(self.helper("ask", url), milliseconds)

    async def flow_slots(self, url, _):
        slots, ended = asyncio.Semaphore(2), []

        async def work(name):
            async with slots:
                ended.append(await self.ask(url, name))

        await asyncio.gather(*map(work, "abcd"))
        return ended

    async def flow_order(self, url, _):
        promise, names = await self.answer.create(), []
        work = [self.ask(url, "a"), self.ask(url, "b"), self.helper("ask", url), promise.wait(LONG)]
        for ended in asyncio.as_completed(work):
            names.append(await ended)
            await self.helper("note", names[-1])
        await self.ctx.sleep(0)
        return names

    async def flow_undo(self, url, _):
        done = []

        async def book():
            done.append(await self.helper("ask", url))

        async def fail():
            try:
                await self.helper("refuse", "")
            finally:
                await self.helper("note", "refused")

        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(book())
                group.create_task(fail())
        except* afdg.Refused:
            done.append("undone")
        return done

    async def flow_undo_body(self, url, _):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.ask(url, "call"))
                await self.helper("note", "refusing")
                await self.helper("refuse", "")
        except* afdg.Refused:
            await self.helper("note", "undone")

    async def flow_wait_for_all(self, url, _):
        forgotten = asyncio.create_task(self.ask(url, "forgotten"))
        await asyncio.wait([asyncio.create_task(self.helper("note", "awaited"))])
        return [forgotten.done()]

    async def flow_branches(self, url, _):
        async def branch(name):
            await self.ask(url, name)
            promise = await self.answer.create()
            told = await self.ctx.run(f"tell-{name}", lambda: promise.id)
            await self.ask(url, f"told-{name}")
            return told == promise.id

        same = await asyncio.gather(branch("a"), branch("b"))
        await self.ask(url, "flaky")
        await self.helper("note", str(same))

    async def flow_gather_signals(self, _, count):
        return await asyncio.gather(*(self.numbers.wait(LONG) for _ in range(count)))

    async def flow_forget(self, url, _):
        forgotten = asyncio.create_task(self.ask(url, "forgotten"))
        await self.helper("note", "awaited")
        return [forgotten.done()]

    async def flow_wait(self, *_):
        value = await self.ready.wait(LONG)
        self.ready.reset()
        return [value]

    async def flow_receive(self, _, count):
        return [await self.numbers.wait(LONG) for _ in range(count)]

    async def flow_loop(self, url, rounds, polls=False):
        total = 0
        for round in range(rounds):
            total += await self.number(round)
            if polls:
                await self.ctx.sleep(0)
            if url and round % 100 == 99:
                await self.ask(url, f"round-{round + 1}")
        return [total]

    async def flow_poll(self, url, rounds):
        return await self.flow_loop(url, rounds, polls=True)

    async def flow_too_many(self, url, count):
        await self.ask(url, "first")
        return [sum(await asyncio.gather(*map(self.number, range(count))))]

    async def number(self, round):
        async def compute():
            return round

        return await self.ctx.run(str(round), compute)

    async def flow_once(self, url, _):
        return [await self.ask(url, "flaky")]

    async def flow_book(self, url, milliseconds):
        promise = await self.answer.create()
        await self.ask(url, "flaky", attempts=1_000, backoff=(0.05, 0.2))
        if (answer := await promise.wait(milliseconds / 1000)) is None:
            raise afdg.Refused("EXPIRED", "no answer")
        return [answer]

    async def flow_changing(self, *_):
        is_new = CODE == "broken" or (CODE == "patched" and await self.ctx.patched("count-notes"))
        if is_new:
            await self.notes.len()
        await self.ready.wait(LONG)
        return ["new" if is_new else "old"]


@afdg.agent("python.v1.Releasing", release_while_waiting=True)
class Releasing(Flows): ...


@afdg.agent("python.v1.Holding", send_attempts_max=1)
class Holding(Flows): ...
