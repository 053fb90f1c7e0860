"""The requests of both clients, with their retries."""

import re
import ssl
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, TypeVar
from urllib.parse import quote

import msgspec

from . import _proto_json
from ._agent import Request, Target, request_of
from ._arguments import Duration, duration_ms, remaining_ms, text
from ._codec import CODEC_ERRORS
from ._connections import Connection
from ._errors import CallError, Code, GridError
from ._http import Endpoint
from ._loop import ADVICE
from ._method import Method
from ._plain import pack, to_json
from ._retries import Failure, failure_of_connection, failure_of_response
from ._run import running

T = TypeVar("T")
Metadata = Mapping[str, str] | None
Token = str | Callable[[], str] | None

# Half of the time for which a grid remembers an idempotency key by default.
_TIMEOUT_SECONDS_MAX = 12 * 60 * 60
# A retry with less time would probably turn a known outcome into an unknown one.
_RETRY_SECONDS_MIN = 0.05
# The extension's answer at the deadline tells whether the message had an effect, so it is worth this wait.
_GRACE_SECONDS = 0.25
# Unions and nested lists are written as the `.proto` has them, which every declaration can follow.
_DIALECT = {"prefer": "json=protobuf"}


class Session:
    """All requests use one endpoint until an attempt fails there, and then the next one."""

    def __init__(
        self,
        connections: type[Connection],
        endpoints: str | Sequence[str],
        token: Token,
        tls: ssl.SSLContext | None,
        timeout: Duration,
        metadata: Metadata,
        allow_plaintext_token: bool,
    ) -> None:
        urls = [endpoints] if isinstance(endpoints, str) else endpoints
        if not urls:
            raise ValueError("a client needs at least one endpoint")
        self.sleep = connections.sleep
        self._endpoints = [Endpoint(url, tls, connections) for url in urls]
        self._current = 0
        self._token = token
        self._timeout = timeout
        self._metadata = _metadata_headers(metadata)
        for endpoint in self._endpoints:
            if token and not allow_plaintext_token and not endpoint.is_private():
                raise ValueError(
                    f"the token would be sent to {endpoint.url} unencrypted; use https://, or "
                    "allow_plaintext_token=True"
                )

    async def call(
        self, call: object, key: str | None, timeout: Duration | None, metadata: Metadata, staleness: Any
    ) -> Any:
        request = _unary(call)
        headers = self._message_headers(request, key, metadata)
        if staleness is not None:
            headers["afdg-max-staleness"] = f"{duration_ms(staleness, 'max_staleness')}ms"
        with _naming_key(headers["afdg-idempotency-key"]):
            body = await self.post(path_of(request.method), headers, request_json(request), timeout)
            return response_of(request.method, body)

    async def send(
        self, call: object, delay: Duration, key: str | None, timeout: Duration | None, metadata: Metadata
    ) -> str:
        request = _unary(call)
        headers = self._message_headers(request, key, metadata)
        if delay_ms := remaining_ms(delay, "the delay"):
            headers["afdg-delay"] = f"{delay_ms}ms"
        path = f"/send{path_of(request.method)}"
        with _naming_key(headers["afdg-idempotency-key"]):
            body = await self.post(path, headers, request_json(request), timeout)
        return str(msgspec.json.decode(body)["messageId"])

    async def attach(
        self, target: object, key: str | None, message_id: str | None, timeout: Duration | None
    ) -> Any:
        if not isinstance(target, Target | Request):
            raise TypeError(f'expected a method of an agent, such as Wallet.at("ann").add; got {target!r}')
        if isinstance(target, Request):
            request_of(target)
        if (key is None) == (message_id is None):
            raise TypeError("attach needs either idempotency_key or message_id")
        named = {"messageId": message_id} if key is None else {"idempotencyKey": key}
        body = msgspec.json.encode({"key": target.key, **named})
        try:
            with _naming_key(key):
                response = await self.post(f"/attach{path_of(target.method)}", {}, body, timeout)
                return response_of(target.method, response)
        except GridError as error:
            # A failed wait tells nothing about its message.
            error.is_outcome_unknown = True
            raise

    async def settle(self, promise_id: str, suffix: str, value: object, timeout: Duration | None) -> None:
        path = f"/promises/{quote(text(promise_id, 'the id'), safe='%:@')}{suffix}"
        await self.post(path, {}, to_json(value), timeout)

    def headers(self, request: Request, metadata: Metadata) -> dict[str, str]:
        return {**self._metadata, **_metadata_headers(metadata), "afdg-key": quote(request.key, safe="")}

    async def retry(
        self, attempt: Callable[[Endpoint, dict[str, str], float], Awaitable[T]], timeout: Duration | None
    ) -> T:
        """Makes attempts until one has a final result. Each gets the token's header and the deadline."""
        if running():
            raise RuntimeError(f"a handler calls other agents with ctx.call, and not with a client; {ADVICE}")
        seconds = duration_ms(self._timeout if timeout is None else timeout, "the timeout") / 1000
        if not seconds:
            raise GridError("DEADLINE_EXCEEDED", "the timeout is zero", code=Code.DEADLINE_EXCEEDED)
        deadline = time.monotonic() + min(seconds, _TIMEOUT_SECONDS_MAX)
        failures: list[Failure] = []
        while True:
            endpoint, authorization = (self._endpoints[self._current], self._authorization() | _DIALECT)
            try:
                return await attempt(endpoint, authorization, deadline)
            except OSError as error:
                failure = failure_of_connection(error, endpoint.url)
            except Failure as error:
                failure = error
            failures.append(failure)
            if failure.is_transient or failure.error.reason == "UNREACHABLE":
                self.leave(endpoint)
            if not failure.is_transient:
                break
            pause = failure.pause(len(failures))
            if time.monotonic() + pause + _RETRY_SECONDS_MIN > deadline:
                failure = _most_telling(failures)
                break
            await self.sleep(pause)
        # A handler's refusal is the recorded outcome of all attempts.
        if isinstance(failure.error, GridError):
            failure.error.is_outcome_unknown = any(earlier.may_have_effect for earlier in failures)
        raise failure.error

    @property
    def can_renew_token(self) -> bool:
        return callable(self._token)

    def leave(self, failed: Endpoint) -> None:
        """Moves on to the next endpoint, unless another request has already done so."""
        current = self._current
        if self._endpoints[current] is failed:
            self._current = (current + 1) % len(self._endpoints)

    def close(self) -> None:
        for endpoint in self._endpoints:
            endpoint.close()

    async def post(self, path: str, headers: dict[str, str], body: bytes, timeout: Duration | None) -> bytes:
        async def attempt(endpoint: Endpoint, authorization: dict[str, str], deadline: float) -> bytes:
            limit = {"connect-timeout-ms": str(max(1, int((deadline - time.monotonic()) * 1000)))}
            deadline += _GRACE_SECONDS
            response = await endpoint.request(path, headers | authorization | limit, body, deadline)
            content = await response.read_all(deadline)
            if response.status not in (200, 202) or not content.startswith(b"{"):
                raise failure_of_response(response.status, content)
            return content

        return await self.retry(attempt, timeout)

    def _message_headers(self, request: Request, key: str | None, metadata: Metadata) -> dict[str, str]:
        key = str(uuid.uuid4()) if key is None else header_value(key, "an idempotency key")
        return {**self.headers(request, metadata), "afdg-idempotency-key": key}

    def _authorization(self) -> dict[str, str]:
        token = self._token() if callable(self._token) else self._token
        if not token:
            return {}
        # A token may come from a file.
        return {"authorization": "Bearer " + header_value(token.lstrip("\ufeff").strip(), "the token")}


def path_of(method: Method) -> str:
    return f"/{method.agent_type}/{quote(method.name, safe='')}"


def request_json(request: Request) -> bytes:
    messages, shape = request.method.shapes
    data = msgspec.msgpack.decode(request.payload)
    return to_json(
        _proto_json.to_json(messages, {"message": shape["request"]}, data, request.method.is_remote)
    )


def response_of(method: Method, body: bytes) -> Any:
    messages, shape = method.shapes
    try:
        data = _proto_json.from_json(messages, {"message": shape["response"]}, msgspec.json.decode(body))
        return method.response.decode(pack(data))
    except (*CODEC_ERRORS, AttributeError) as error:
        message = f"the call has succeeded, but its response does not fit {method.place}: {error}"
        unreadable = GridError("INTERNAL", message, code=Code.INTERNAL)
        unreadable.is_outcome_unknown = True
        raise unreadable from None


def header_value(value: object, what: str) -> str:
    if not re.fullmatch(r"[!-~]([ -~]*[!-~])?", checked := text(value, what)):
        raise ValueError(f"{what} must be printable ASCII, not empty, and without spaces at its ends")
    return checked


@contextmanager
def _naming_key(key: str | None) -> Iterator[None]:
    """Adds the idempotency key of a request to its error."""
    try:
        yield
    except CallError as error:
        error.idempotency_key = key
        raise


def _unary(call: object) -> Request:
    request = request_of(call)
    if request.method.streams:
        raise TypeError(f"{request.method.place} streams; pass the call to 'follow'")
    return request


def _metadata_headers(metadata: Metadata) -> dict[str, str]:
    headers = {}
    for name, value in (metadata or {}).items():
        if not re.fullmatch(r"[A-Za-z0-9_.-]+", name):
            raise ValueError(f"a name of metadata has only letters, digits, '_', '.' and '-'; got {name!r}")
        headers[f"afdg-meta-{name.lower()}"] = value and header_value(value, f"the metadata '{name}'")
    return headers


def _most_telling(failures: list[Failure]) -> Failure:
    """The last attempt rarely tells the most: it may have had little time, or asked a server that is down."""
    vague = ("UNREACHABLE", "DRAINING", "OUTCOME_UNKNOWN", "DEADLINE_EXCEEDED", "DEADLINE_OUTCOME_UNKNOWN")
    return next(
        (failure for failure in reversed(failures) if failure.error.reason not in vague), failures[-1]
    )
