"""The Python agents of the conformance suite. README.md defines the steps of their scripts."""

import asyncio
import json
import os
from collections.abc import Awaitable
from dataclasses import asdict, dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import afdg
import declarations
from declarations import Added, Line, Note, Renamed, Report, Sample

LETTER = os.environ.get("CONFORMANCE_PYTHON", "B")
PAUSE_SECONDS = 0.01


@dataclass
class Ledger:
    total: int = 0
    name: str = ""


def apply(ledger: Ledger, event: Added | Renamed) -> None:
    if isinstance(event, Added):
        ledger.total += event.amount
    else:
        ledger.name = event.name


class Scripted(afdg.Agent):
    count = afdg.Value(int, default=0)
    amount = afdg.Promise(int)
    ledger = afdg.Events(Ledger, apply, topic="records", name="conformance.v1.Event")

    @afdg.method
    async def run(self, steps: str) -> Report:
        return await Interpreter(self).report(steps)


@afdg.agent(
    f"conformance.v1.Holding{LETTER}",
    send_attempts_max=2,
    send_retry_ms_min=10,
    topics=[afdg.Topic("records", partitions=1)],
    publishes=[Note],
)
class Holding(Scripted):
    sample = afdg.Value(Sample)
    lines = afdg.List(str)

    @afdg.method(read_only=True)
    async def read(self, steps: str) -> Report:
        return await Interpreter(self).report(steps)

    @afdg.method(transaction=True)
    async def transact(self, steps: str) -> Report:
        return await Interpreter(self).report(steps)

    @afdg.method(read_only=True, transaction=True)
    async def snapshot(self, steps: str) -> Report:
        return await Interpreter(self).report(steps)

    @afdg.method
    async def store(self, sample: Sample) -> None:
        self.sample.set(sample)

    @afdg.method(read_only=True)
    async def load(self) -> Sample:
        sample = await self.sample.get()
        if sample is None:
            raise afdg.Refused("EMPTY", "there is no sample")
        return sample

    @afdg.method
    async def watch(self, mode: str) -> afdg.Updates[Line]:
        count = await self.count.get()
        if mode == "latest":
            return afdg.Updates.latest(Line(text=str(count)))
        if mode == "follow":
            unit = self.ctx.metadata.get("unit", "")
            updates = await afdg.Updates.follow(self.lines, lambda text: Line(text=text + unit))
            return updates.end() if count > 0 else updates
        number, updates = int(self.ctx.cursor or 0) + 1, afdg.Updates[Line]()
        updates.push(number, Line(text=str(number)))
        return updates.end() if number >= count else updates

    @afdg.method(subscribe="records")
    async def on_note(self, note: Note) -> None:
        at = self.ctx.record
        items(self.ctx, "received").push([note.text, at and [at.topic, at.partition, at.offset, at.time_ms]])

    @afdg.method(subscribe="records")
    async def on_record(self, record: afdg.Record) -> None:
        message = next((header.value for header in record.headers if header.name == "afdg-message"), None)
        texts = [None if part is None else part.decode(errors="replace") for part in [message, record.value]]
        items(self.ctx, "received").push(texts)


@afdg.agent(f"conformance.v1.Releasing{LETTER}", release_while_waiting=True, publishes=[Note])
class Releasing(Scripted):
    pass


@afdg.agent(f"conformance.v1.Reentrant{LETTER}", reentrant=True)
class Reentrant(Scripted):
    pass


class Interpreter:
    """Has one method for each step."""

    def __init__(self, agent: Scripted) -> None:
        self._agent, self._ctx = agent, agent.ctx
        self._plain: dict[str, afdg.OpenPromise[Any]] = {}
        self._typed: dict[str, afdg.OpenPromise[int]] = {}

    async def report(self, steps: str) -> Report:
        return Report(results=json.dumps(await self._run(json.loads(steps))))

    async def _run(self, steps: list[Any]) -> list[Any]:
        results = []
        for name, *arguments in steps:
            result = getattr(self, f"step_{name}")(*arguments)
            results.append(await result if isinstance(result, Awaitable) else result)
        return results

    # Control and the context.

    async def step_try(self, steps: list[Any]) -> Any:
        return await caught(self._run(steps))

    async def step_repeat(self, times: int, steps: list[Any]) -> None:
        for _ in range(times):
            await self._run(steps)

    async def step_gather(self, scripts: list[list[Any]]) -> list[Any]:
        return list(await asyncio.gather(*(self._run(steps) for steps in scripts)))

    def step_refuse(self, code: int, reason: str, final: bool) -> None:
        metadata = {"detail": "é"}
        raise afdg.Refused(reason, "the script says so", code=afdg.Code(code), metadata=metadata, final=final)

    def step_throw(self) -> None:
        raise RuntimeError("the script says so")

    def step_exit_once(self, file: str) -> None:
        if append(file, "run") == 1:
            os._exit(1)

    def step_identity(self) -> list[Any]:
        return [self._ctx.key, self._ctx.message_id, self._ctx.now_ms]

    def step_origin(self, name: str) -> list[Any]:
        return [self._ctx.caller, self._ctx.metadata.get(name)]

    def step_random(self) -> str:
        return str(self._ctx.random_u64())

    async def step_idempotency_key(self, name: str) -> str:
        return await self._ctx.idempotency_key(name)

    # Data.

    async def step_count(self) -> int:
        return await self._agent.count.get()

    async def step_add(self, amount: int) -> int:
        total = await self._agent.count.get() + amount
        self._agent.count.set(total)
        return total

    def step_unwritable(self) -> None:
        self._agent.count.set(object())  # type: ignore[arg-type]

    def step_replace(self, entity: str, item: Any) -> None:
        self._ctx.value(entity, Any).set(item)

    def step_push(self, entity: str, item: Any) -> None:
        items(self._ctx, entity).push(item)

    def step_set(self, entity: str, index: int, item: Any) -> None:
        items(self._ctx, entity).set(index, item)

    def step_truncate(self, entity: str, length: int) -> None:
        items(self._ctx, entity).truncate(length)

    def step_clear(self, entity: str) -> None:
        items(self._ctx, entity).clear()

    def step_delete_self(self) -> None:
        self._ctx.delete_self()

    async def step_get(self, entity: str, index: int) -> Any:
        return await items(self._ctx, entity).get(index)

    async def step_range(self, entity: str, start: int, end: int) -> list[Any]:
        return await items(self._ctx, entity).range(start, end)

    async def step_len(self, entity: str) -> int:
        return await items(self._ctx, entity).len()

    async def step_entities(self, prefix: str) -> list[str]:
        return await self._ctx.entities(prefix)

    async def step_entities_page(self, prefix: str, after: str | None, limit: int) -> list[Any]:
        page = await self._ctx.entities_page(prefix, after=after, limit=limit)
        return [page.keys, page.next]

    async def step_emit(self, event: int | str) -> dict[str, Any]:
        return asdict(await self._agent.ledger.emit(event_of(event)))

    async def step_restart(self, event: int | str) -> dict[str, Any]:
        return asdict(await self._agent.ledger.restart(event_of(event)))

    async def step_state(self) -> list[Any]:
        return [asdict(await self._agent.ledger.state()), await self._agent.ledger.len()]

    async def step_events(self, start: int, end: int) -> list[Any]:
        return [[past.time_ms, value_of(past.event)] for past in await self._agent.ledger.range(start, end)]

    # Messages.

    async def step_call(self, target: list[str], timeout_ms: int | None = None) -> Any:
        timeout = None if timeout_ms is None else millis(timeout_ms)
        return json.loads((await self._ctx.call(call_of(target), timeout=timeout)).results)

    async def step_call_all(self, targets: list[list[str]], timeout_ms: int | None) -> list[Any]:
        return await asyncio.gather(*(caught(self.step_call(target, timeout_ms)) for target in targets))

    async def step_copy_sample(self, source: list[str], destination: list[str]) -> None:
        await at(*destination).store(sample=await at(*source).load())

    async def step_send(self, target: list[str], delay_ms: int) -> str:
        return await self._ctx.send(call_of(target), delay=millis(delay_ms)).id()

    def step_send_named(self, name: str, target: list[str], delay_ms: int) -> None:
        self._ctx.send_named(name, call_of(target), delay=millis(delay_ms))

    def step_cancel_send(self, name: str) -> None:
        self._ctx.cancel_send(name)

    def step_schedule(
        self, name: str, target: list[str], timing: int | list[str], missed: Any, bounds: list[int] | None
    ) -> None:
        options = {"missed": missed}
        if bounds is not None:
            start, until = (datetime.fromtimestamp(0, UTC) + millis(ms) for ms in bounds)
            options |= {"start": start, "until": until}
        if isinstance(timing, int):
            self._ctx.schedule(name, call_of(target), every=millis(timing), **options)
        else:
            self._ctx.schedule(name, call_of(target), cron=timing[0], zone=timing[1], **options)

    def step_cancel_schedule(self, name: str) -> None:
        self._ctx.cancel_schedule(name)

    def step_publish(self, topic: str, key: str | None, form: str, text: str) -> None:
        match form:
            case "note":
                self._ctx.publish(topic, Note(text=text), key=key)
            case "json":
                self._ctx.publish_json(topic, [text], key=key)
            case "bytes":
                self._ctx.publish_bytes(topic, text.encode(), key=key)
            case _:
                self._ctx.publish_tombstone(topic, key or "")

    # Actions and promises.

    async def step_run(self, plan: dict[str, Any]) -> int:
        async def action(idempotency_key: str) -> int:
            return await attempt(plan, idempotency_key)

        timeout, backoff = millis(plan["timeout_ms"]), (PAUSE_SECONDS, PAUSE_SECONDS)
        return await self._ctx.run(
            plan["name"], action, attempts=plan["attempts"], timeout=timeout, backoff=backoff
        )

    async def step_run_all(self, plans: list[dict[str, Any]]) -> list[Any]:
        return await asyncio.gather(*(caught(self.step_run(plan)) for plan in plans))

    async def step_compute(self, file: str) -> int:
        return await self._ctx.run("compute", lambda: append(file, "run"), record=False)

    async def step_promise(self, name: str, file: str, is_typed: bool) -> int:
        if is_typed:
            promise = self._typed[name] = await self._agent.amount.create()
        else:
            promise = self._plain[name] = await self._ctx.promise()
        return await self._ctx.run(name, lambda: append(file, promise.id))

    async def step_wait(self, name: str, timeout_ms: int) -> Any:
        if name in self._plain:
            return await self._ctx.wait(self._plain.pop(name), millis(timeout_ms))
        return await (self._typed.get(name) or self._named(name)).wait(millis(timeout_ms))

    async def step_wait_first(self, names: list[str], timeout_ms: int) -> list[Any] | None:
        promises = [self._plain.get(name) or self._typed.get(name) or self._named(name) for name in names]
        first = await self._ctx.wait_first(*promises, timeout=millis(timeout_ms))
        return None if first is None else [names[first[0]], first[1]]

    async def step_close(self, name: str) -> int | None:
        return await self._typed.pop(name).close()

    async def step_sleep(self, ms: int) -> None:
        await self._ctx.sleep(millis(ms))

    async def step_complete(self, name: str, text: str) -> bool:
        return await self._named(name).complete(text)

    async def step_reject(self, name: str, text: str) -> bool:
        return await self._named(name).reject(text)

    async def step_peek(self, name: str) -> str | None:
        return await self._named(name).peek()

    def step_reset(self, name: str) -> None:
        self._named(name).reset()

    def _named(self, name: str) -> afdg.NamedPromise[str]:
        return self._ctx.named_promise(name, str)


async def attempt(plan: dict[str, Any], idempotency_key: str) -> int:
    number = append(plan["file"], idempotency_key)
    while not Path(plan["after"]).exists():
        await asyncio.sleep(PAUSE_SECONDS)
    match plan["outcomes"][number - 1 : number]:
        case ["refuse" | "refuse_finally" as outcome]:
            raise afdg.Refused("BUSY", f"attempt {number}", final=outcome == "refuse_finally")
        case ["throw"]:
            raise RuntimeError("the script says so")
        case ["hang"]:
            await asyncio.Event().wait()
        case ["unwritable"]:
            return "no number"  # type: ignore[return-value]
        case ["exit"]:
            os._exit(1)
    return number


def append(file: str, line: str) -> int:
    """Appends a line, and returns the number of lines."""
    with open(file, "a") as log:
        log.write(f"{line}\n")
    return len(Path(file).read_text().splitlines())


async def caught(result: Awaitable[Any]) -> Any:
    try:
        return await result
    except afdg.CallError as error:
        metadata = dict(error.metadata)
        return {"code": error.code, "reason": error.reason, "message": error.message, "metadata": metadata}


def items(ctx: afdg.Context, entity: str) -> afdg.List[Any]:
    return ctx.list(entity, Any)


def at(agent_type: str, key: str) -> Any:
    return getattr(declarations, agent_type).at(key)


def call_of(target: list[str]) -> afdg.Call[Report]:
    agent_type, key, method, steps = target
    call: afdg.Call[Report] = getattr(at(agent_type, key), method.lower())(steps=steps)
    return call


def event_of(value: int | str) -> Added | Renamed:
    return Added(amount=value) if isinstance(value, int) else Renamed(name=value)


def value_of(event: Added | Renamed) -> int | str:
    return event.amount if isinstance(event, Added) else event.name


def millis(ms: int) -> timedelta:
    return timedelta(milliseconds=ms)
