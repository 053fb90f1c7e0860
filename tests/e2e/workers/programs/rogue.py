"""An agent that misbehaves on request, and a counter that shares its worker. See also rogue.ts."""

import asyncio
import contextvars
import ctypes
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

import afdg

MIB = 1 << 20
ROUNDS = 64
SURROGATE = "half \ud83d of ü"
TENANT = contextvars.ContextVar("tenant", default="nobody")
ACTS: dict[str, Callable[[str], str]] = {}
kept: list[object] = []


@afdg.agent("python.v1.Counter")
class Counter(afdg.Agent):
    count = afdg.Value(int, default=0)

    @afdg.method
    async def add(self) -> int:
        count = await self.count.get() + 1
        self.count.set(count)
        return count

    @afdg.method
    async def worker(self) -> int:
        return os.getpid()


@afdg.agent("python.v1.Rogue", send_attempts_max=1)
class Rogue(afdg.Agent):
    @afdg.method
    async def do(self, act: str, place: str, argument: str) -> str:
        """Runs a function of `ACTS` in the handler, in each of its rounds, in an action or in a thread."""

        def in_thread() -> str:
            return ACTS[act](argument)

        async def in_action() -> str:
            return in_thread()

        for _ in range(ROUNDS - 1 if place == "rounds" else 0):
            in_thread()
            await self.ctx.entities()
        if place in ["handler", "rounds"]:
            return in_thread()
        TENANT.set(self.ctx.key)
        return await self.ctx.run("act", in_thread if place == "thread" else in_action)

    @afdg.method
    async def double(self, number: int) -> int:
        return 2 * number

    @afdg.method
    async def wait_outside(self) -> None:
        await asyncio.to_thread(os.getpid)

    @afdg.method
    async def time_out(self) -> None:
        await self.ctx.run("sleep", lambda: time.sleep(1), timeout=0.05)


def act(function: Callable[[str], str]) -> Callable[[str], str]:
    ACTS[function.__name__.replace("_", "-")] = function
    return function


@act
def exit_process(_: str) -> NoReturn:
    os._exit(7)


@act
def crash(_: str) -> str:
    return ctypes.string_at(0).decode()


@act
def loop(_: str) -> NoReturn:
    while True:
        pass


@act
def block_ms(count: str) -> str:
    time.sleep(int(count) / 1_000)
    return "done"


@act
def take_mib(count: str) -> str:
    kept.extend(b"x" * MIB for _ in range(int(count)))
    return str(os.getpid())


@act
def start_child(_: str) -> str:
    kept.append(child := subprocess.Popen(["sleep", "3600"]))
    return str(child.pid)


@act
def loop_once(marker: str) -> str:
    if not Path(marker).exists():
        Path(marker).touch()
        loop("")
    return "repeated"


@act
def fork_and_exit(_: str) -> NoReturn:
    """The child keeps the worker's socket open."""
    if os.fork() == 0:
        time.sleep(3_600)
    os._exit(7)


@act
def throw(text: str) -> str:
    return check_stock(text)


def check_stock(text: str) -> NoReturn:
    raise ValueError(text)


@act
def throw_builtin(name: str) -> NoReturn:
    kinds = [SystemExit, StopIteration, asyncio.CancelledError]
    raise next(kind for kind in kinds if kind.__name__ == name)


@act
def throw_unprintable(_: str) -> NoReturn:
    class UnprintableError(Exception):
        def __str__(self) -> str:
            raise self

    raise UnprintableError


@act
def throw_cycle(_: str) -> NoReturn:
    first, second = ValueError("first"), ValueError("second")
    second.__cause__ = first
    raise first from second


@act
def throw_mib(count: str) -> NoReturn:
    raise ValueError("long " + "ü" * (int(count) * MIB // 2))


@act
def throw_surrogate(_: str) -> NoReturn:
    raise ValueError(SURROGATE)


@act
def refuse_surrogate(_: str) -> NoReturn:
    raise afdg.Refused("HALF", SURROGATE, metadata={"text": SURROGATE})


@act
def return_surrogate(_: str) -> str:
    return SURROGATE


@act
def return_mib(count: str) -> str:
    return "x" * (int(count) * MIB)


@act
def recurse(text: str) -> str:
    return recurse(text) + text


@act
def flood(_: str) -> str:
    for stream in [sys.stdout, sys.stderr]:
        print(f"{'x' * 1_023}\n" * 256, file=stream)
    return "printed"


@act
def tenant(_: str) -> str:
    return TENANT.get()


@act
def read_input(_: str) -> str:
    return f"{len(subprocess.run(['cat'], stdout=subprocess.PIPE).stdout)} bytes"


@act
def interrupt_child(_: str) -> str:
    with subprocess.Popen(["sleep", "20"]) as child:
        child.send_signal(signal.SIGINT)
    return signal.Signals(-child.returncode).name


@act
def use_pool(start_method: str) -> str:
    with multiprocessing.get_context(start_method).Pool(1) as pool:
        return pool.apply(shout, ["pooled"])


def shout(text: str) -> str:
    return text.upper()
