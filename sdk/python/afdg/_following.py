"""Reads a stream as server-sent events, and opens it again at its cursor when it breaks."""

import time
from typing import Any
from urllib.parse import quote

from ._agent import request_of
from ._errors import GridError
from ._http import BODY_BYTES_MAX, Endpoint, Response
from ._retries import Failure, failure_of_connection, failure_of_response
from ._session import Metadata, Session, header_value, path_of, request_json, response_of

END: Any = object()

# Three of the extension's heartbeats.
_SILENCE_SECONDS_MAX = 45
# A stream that has been open for this long resets the backoff.
_STABLE_SECONDS_MIN = 10


class Following:
    def __init__(self, session: Session, call: object, cursor: str | None, metadata: Metadata) -> None:
        request = request_of(call)
        if not request.method.streams:
            raise TypeError(f"{request.method.place} does not return afdg.Updates; pass the call to 'call'")
        self.cursor = cursor and header_value(cursor, "a cursor")
        self._session = session
        self._method = request.method
        self._path = f"{path_of(request.method)}?message={quote(request_json(request), safe='')}"
        self._headers = session.headers(request, metadata)
        self._open: tuple[Endpoint, Response, float] | None = None
        self._buffer = bytearray()
        self._interruptions = 0
        self._is_closed = False

    async def next(self) -> Any:
        """Returns the next message, or `END`. Cancelling this loses no message."""
        while not self._is_closed:
            if self._open is None:
                self._open = await self._session.retry(self._connect, None)
                continue
            endpoint, response, since = self._open
            try:
                event = await self._event(response)
            except OSError as error:
                await self._interrupt(failure_of_connection(error, endpoint.url), endpoint, since)
                continue
            if event.get(b"event") == b"end":
                break
            if event.get(b"event") == b"failure":
                failure = failure_of_response(500, event.get(b"data", b""))
                # The token has expired. If the next one is no better, opening the stream fails.
                is_expired = (
                    isinstance(failure.error, GridError) and failure.error.reason == "NOT_AUTHENTICATED"
                )
                if is_expired and self._session.can_renew_token:
                    await self._interrupt(failure, endpoint, since)
                    continue
                self._disconnect()
                raise failure.error
            if b"data" in event:
                message = response_of(self._method, event[b"data"])
                self.cursor = event[b"id"].decode() if b"id" in event else self.cursor
                return message
            # The extension reports a transient error in a comment, and then closes the stream.
            if event.get(b"", b"").startswith(b"{"):
                await self._interrupt(failure_of_response(503, event[b""]), endpoint, since)
        self.close()
        return END

    def close(self) -> None:
        self._is_closed = True
        self._disconnect()

    async def _connect(
        self, endpoint: Endpoint, authorization: dict[str, str], deadline: float
    ) -> tuple[Endpoint, Response, float]:
        # Without the header `accept`, a failure at the start is an ordinary error response.
        headers = self._headers | authorization | ({"afdg-cursor": self.cursor} if self.cursor else {})
        response = await endpoint.request(self._path, headers, None, deadline)
        if response.status != 200:
            raise failure_of_response(response.status, await response.read_all(deadline))
        if not response.headers.get("content-type", "").startswith("text/event-stream"):
            response.close()
            raise failure_of_response(response.status, b"the response is no stream of events")
        self._buffer.clear()
        return endpoint, response, time.monotonic()

    async def _event(self, response: Response) -> dict[bytes, bytes]:
        """Returns the fields of the next event. A comment has the empty name."""
        searched = 0
        while (end := self._buffer.find(b"\n\n", searched)) < 0:
            searched = max(0, len(self._buffer) - 1)
            piece = await response.read(time.monotonic() + _SILENCE_SECONDS_MAX)
            if not piece or searched > BODY_BYTES_MAX:
                raise ConnectionError("the stream has ended without its last event")
            self._buffer += piece
        fields = [line.partition(b":") for line in bytes(self._buffer[:end]).split(b"\n")]
        del self._buffer[: end + 2]
        return {name: value.removeprefix(b" ") for name, _, value in fields}

    async def _interrupt(self, failure: Failure, endpoint: Endpoint, since: float) -> None:
        self._disconnect()
        if not self._is_closed:
            is_stable = time.monotonic() - since >= _STABLE_SECONDS_MIN
            self._interruptions = 1 if is_stable else self._interruptions + 1
            self._session.leave(endpoint)
            await self._session.sleep(failure.pause(self._interruptions))

    def _disconnect(self) -> None:
        was_open, self._open = self._open, None
        if was_open is not None:
            was_open[1].close()
