"""Typed clients of the grid's HTTP port."""

import ssl
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from itertools import chain
from typing import Any, ClassVar, Generic, Self, TypeVar, cast

from ._agent import Agent, Call
from ._arguments import Duration
from ._connections import Asynchronous, Blocking, Connection, run_blocking
from ._finding import Condition, Finding
from ._following import END, Following
from ._session import Metadata, Session, Token
from ._updates import Updates

T = TypeVar("T")


class _BaseStream:
    def __init__(self, following: Following) -> None:
        self._following = following

    @property
    def cursor(self) -> str | None:
        """The cursor of the last message. Pass it to `follow` to continue after that message."""
        return self._following.cursor

    def close(self) -> None:
        self._following.close()


class Stream(_BaseStream, Generic[T]):
    """The messages of a streaming method. A broken stream continues at its cursor, at any endpoint."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        if (message := run_blocking(self._following.next())) is END:
            raise StopIteration
        return cast(T, message)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class AsyncStream(_BaseStream, Generic[T]):
    """`Stream` for asyncio."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if (message := await self._following.next()) is END:
            raise StopAsyncIteration
        return cast(T, message)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        self.close()


class _BaseClient:
    _connections: ClassVar[type[Connection]]

    def __init__(
        self,
        endpoints: str | Sequence[str] = "http://127.0.0.1:7470",
        *,
        token: Token = None,
        tls: ssl.SSLContext | None = None,
        timeout: Duration = 30,
        metadata: Metadata = None,
        allow_plaintext_token: bool = False,
    ) -> None:
        """`endpoints` are the HTTP ports of extensions. `token` is a text, or a function that returns the
        current one. `tls` can trust the grid's `ca.crt` and hold a client certificate. `timeout` limits
        all attempts of a request together. Handlers read `metadata` as `ctx.metadata`."""
        self._session = Session(
            self._connections, endpoints, token, tls, timeout, metadata, allow_plaintext_token
        )


class Client(_BaseClient):
    """Calls agents, and retries until the timeout without repeating an effect. Threads may share it.

    Each message gets a random idempotency key unless you pass one. Errors are `Refused` and `GridError`.
    """

    _connections = Blocking

    def call(
        self,
        call: Call[T],
        *,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        metadata: Metadata = None,
        max_staleness: Duration | None = None,
    ) -> T:
        """Returns the response. With `max_staleness`, any replica may answer a read-only method."""
        request = self._session.call(call, idempotency_key, timeout, metadata, max_staleness)
        return cast(T, run_blocking(request))

    def send(
        self,
        call: Call[Any],
        *,
        delay: Duration = 0,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        metadata: Metadata = None,
    ) -> str:
        """Returns the message's id once the grid has stored it for delivery."""
        return run_blocking(self._session.send(call, delay, idempotency_key, timeout, metadata))

    def attach(
        self,
        method: Callable[..., Call[T]],
        *,
        idempotency_key: str | None = None,
        message_id: str | None = None,
        timeout: Duration | None = None,
    ) -> T:
        """Waits for the response to an earlier message for a method, such as `Wallet.at("ann").add`."""
        return cast(T, run_blocking(self._session.attach(method, idempotency_key, message_id, timeout)))

    def follow(
        self, call: Call[Updates[T]], *, cursor: str | None = None, metadata: Metadata = None
    ) -> Stream[T]:
        """Returns the messages after `cursor`. The client's timeout limits each opening of the stream."""
        return Stream(Following(self._session, call, cursor, metadata))

    def find(
        self, cls: type[Agent], *conditions: Condition, key_prefix: str = "", timeout: Duration | None = None
    ) -> Iterator[str]:
        """Returns the keys of the agents that meet all conditions, such as `("order.total", ">=", 100)`.

        The keys have no order. They are fetched in pages, and `timeout` limits each page.
        """
        finding = Finding(self._session, cls, conditions, key_prefix, timeout)
        return chain.from_iterable(iter(lambda: run_blocking(finding.next_page()), None))

    def complete(self, promise_id: str, value: object, *, timeout: Duration | None = None) -> None:
        run_blocking(self._session.settle(promise_id, "", value, timeout))

    def reject(self, promise_id: str, text: str, *, timeout: Duration | None = None) -> None:
        run_blocking(self._session.settle(promise_id, "/reject", text, timeout))

    def close(self) -> None:
        """Closes the idle connections."""
        self._session.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class AsyncClient(_BaseClient):
    """`Client` for asyncio. Each concurrent request uses a connection of its own."""

    _connections = Asynchronous

    async def call(
        self,
        call: Call[T],
        *,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        metadata: Metadata = None,
        max_staleness: Duration | None = None,
    ) -> T:
        return cast(T, await self._session.call(call, idempotency_key, timeout, metadata, max_staleness))

    async def send(
        self,
        call: Call[Any],
        *,
        delay: Duration = 0,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        metadata: Metadata = None,
    ) -> str:
        return await self._session.send(call, delay, idempotency_key, timeout, metadata)

    async def attach(
        self,
        method: Callable[..., Call[T]],
        *,
        idempotency_key: str | None = None,
        message_id: str | None = None,
        timeout: Duration | None = None,
    ) -> T:
        return cast(T, await self._session.attach(method, idempotency_key, message_id, timeout))

    def follow(
        self, call: Call[Updates[T]], *, cursor: str | None = None, metadata: Metadata = None
    ) -> AsyncStream[T]:
        return AsyncStream(Following(self._session, call, cursor, metadata))

    async def find(
        self, cls: type[Agent], *conditions: Condition, key_prefix: str = "", timeout: Duration | None = None
    ) -> AsyncIterator[str]:
        finding = Finding(self._session, cls, conditions, key_prefix, timeout)
        while (keys := await finding.next_page()) is not None:
            for key in keys:
                yield key

    async def complete(self, promise_id: str, value: object, *, timeout: Duration | None = None) -> None:
        await self._session.settle(promise_id, "", value, timeout)

    async def reject(self, promise_id: str, text: str, *, timeout: Duration | None = None) -> None:
        await self._session.settle(promise_id, "/reject", text, timeout)

    async def close(self) -> None:
        self._session.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()
