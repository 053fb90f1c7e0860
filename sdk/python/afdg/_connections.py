"""Connections for both clients.

The clients share their code as coroutines. Those of `Blocking` never suspend, so `Client` runs them
without an event loop. Deadlines are values of `time.monotonic`.
"""

import asyncio
import contextlib
import selectors
import socket
import ssl
import time
from collections.abc import Coroutine
from typing import Any, Protocol, Self, TypeVar

T = TypeVar("T")

_READ_BYTES = 64 * 1024


class Connection(Protocol):
    """All failures are `OSError`s, of which a passed deadline is a `TimeoutError`."""

    @classmethod
    async def open(cls, host: str, port: int, tls: ssl.SSLContext | None, deadline: float) -> Self: ...
    @staticmethod
    async def sleep(seconds: float) -> None: ...
    async def write(self, data: bytes, deadline: float) -> None: ...
    async def read(self, deadline: float) -> bytes: ...
    def is_reusable(self) -> bool: ...
    def close(self) -> None: ...


class Blocking:
    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected

    @classmethod
    async def open(cls, host: str, port: int, tls: ssl.SSLContext | None, deadline: float) -> Self:
        connected = socket.create_connection((host, port), _remaining(deadline))
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return cls(tls.wrap_socket(connected, server_hostname=host) if tls else connected)

    @staticmethod
    async def sleep(seconds: float) -> None:
        time.sleep(seconds)

    async def write(self, data: bytes, deadline: float) -> None:
        self._socket.settimeout(_remaining(deadline))
        self._socket.sendall(data)

    async def read(self, deadline: float) -> bytes:
        self._socket.settimeout(_remaining(deadline))
        return self._socket.recv(_READ_BYTES)

    def is_reusable(self) -> bool:
        """An idle connection is readable only if the server has closed it."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._socket, selectors.EVENT_READ)
            return not selector.select(0)

    def close(self) -> None:
        # Closing alone would not wake another thread that reads.
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()


class Asynchronous:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._loop = asyncio.get_running_loop()

    @classmethod
    async def open(cls, host: str, port: int, tls: ssl.SSLContext | None, deadline: float) -> Self:
        async with asyncio.timeout(_remaining(deadline)):
            return cls(*await asyncio.open_connection(host, port, ssl=tls))

    @staticmethod
    async def sleep(seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def write(self, data: bytes, deadline: float) -> None:
        async with asyncio.timeout(_remaining(deadline)):
            self._writer.write(data)
            await self._writer.drain()

    async def read(self, deadline: float) -> bytes:
        async with asyncio.timeout(_remaining(deadline)):
            return await self._reader.read(_READ_BYTES)

    def is_reusable(self) -> bool:
        is_open = not self._reader.at_eof() and not self._writer.is_closing()
        return is_open and self._loop is asyncio.get_running_loop()

    def close(self) -> None:
        if not self._loop.is_closed():
            self._writer.transport.abort()


def run_blocking(coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as stop:
        value: T = stop.value
        return value
    raise AssertionError("a blocking connection has suspended")


def _remaining(deadline: float) -> float:
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise TimeoutError
    return seconds
