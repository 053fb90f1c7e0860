"""The part of HTTP/1.1 that the clients need. The standard library has no client for asyncio."""

import ipaddress
import ssl
import time
from collections import deque
from collections.abc import Mapping
from urllib.parse import urlsplit

from ._connections import Connection

_CONNECT_SECONDS_MAX = 5
_IDLE_CONNECTIONS_MAX = 64
_LINE_BYTES_MAX = 64 * 1024
# Four times the grid's limit for a response in JSON.
BODY_BYTES_MAX = 64 * 1024 * 1024


class NotConnected(OSError):
    """No connection could be opened, so the request was not sent."""


class Endpoint:
    """One extension, with its idle connections. Threads may share it."""

    def __init__(self, url: str, tls: ssl.SSLContext | None, connections: type[Connection]) -> None:
        parts = urlsplit(url if "://" in url else f"{'https' if tls else 'http'}://{url}")
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.query or parts.username:
            raise ValueError(f"an endpoint has the form http://HOST:PORT or https://HOST:PORT; got {url!r}")
        if tls and parts.scheme == "http":
            raise ValueError(f"'tls' has no effect on {url}; use https://")
        self.url = parts.geturl()
        self._host = parts.hostname
        self._port = parts.port or (443 if parts.scheme == "https" else 80)
        self._tls = (tls or ssl.create_default_context()) if parts.scheme == "https" else None
        self._authority = parts.netloc.encode("idna").decode()
        self._prefix = parts.path.rstrip("/")
        self._connections = connections
        self._idle: deque[Connection] = deque()

    def is_private(self) -> bool:
        """Returns `True` if others on the network can't read the requests."""
        try:
            return self._tls is not None or ipaddress.ip_address(self._host).is_loopback
        except ValueError:
            return self._host == "localhost"

    async def request(
        self, path: str, headers: Mapping[str, str], body: bytes | None, deadline: float
    ) -> "Response":
        """Sends a POST, or a GET if there is no body, and reads the head of the response."""
        lines = [
            f"{'GET' if body is None else 'POST'} {self._prefix}{path} HTTP/1.1",
            f"host: {self._authority}",
        ]
        if body is not None:
            lines += ["content-type: application/json", f"content-length: {len(body)}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        connection = await self._connect(deadline)
        response = Response(self, connection)
        try:
            try:
                await connection.write("\r\n".join([*lines, "", ""]).encode() + (body or b""), deadline)
            except ConnectionError:
                # The server may have refused a large body with a response.
                response.keeps_alive = False
            await response.read_head(deadline)
        except BaseException:
            connection.close()
            raise
        return response

    def keep(self, connection: Connection) -> None:
        if len(self._idle) < _IDLE_CONNECTIONS_MAX:
            self._idle.append(connection)
        else:
            connection.close()

    def close(self) -> None:
        while connection := self._take_idle():
            connection.close()

    async def _connect(self, deadline: float) -> Connection:
        while connection := self._take_idle():
            if connection.is_reusable():
                return connection
            connection.close()
        try:
            deadline = min(deadline, time.monotonic() + _CONNECT_SECONDS_MAX)
            return await self._connections.open(self._host, self._port, self._tls, deadline)
        except OSError as error:
            raise NotConnected(f"can't connect to {self.url}: {str(error) or 'timed out'}") from error

    def _take_idle(self) -> Connection | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None


class Response:
    """A response whose body is read in pieces. Cancelling `read` loses nothing."""

    def __init__(self, endpoint: Endpoint, connection: Connection) -> None:
        self.status = 0
        self.headers: dict[str, str] = {}
        self.keeps_alive = True
        self._endpoint = endpoint
        self._connection = connection
        self._buffer = bytearray()
        self._is_chunked = False
        # The rest of the body or of the chunk. `None` if the body ends with the connection.
        self._left: int | None = None

    async def read_head(self, deadline: float) -> None:
        while self.status < 200:
            version, _, rest = (await self._line(deadline)).partition(" ")
            if not version.startswith("HTTP/1.") or not rest[:3].isdecimal():
                raise OSError("the answer is not HTTP; is this the extension's HTTP port?")
            self.status, self.headers = int(rest[:3]), {}
            while line := await self._line(deadline):
                name, _, value = line.partition(":")
                self.headers[name.lower()] = value.strip()
            self.keeps_alive &= (
                version == "HTTP/1.1" and self.headers.get("connection", "").lower() != "close"
            )
        self._is_chunked = "chunked" in self.headers.get("transfer-encoding", "").lower()
        if self._is_chunked or self.status in (204, 304):
            self._left = 0
        elif "content-length" in self.headers:
            self._left = _length(self.headers["content-length"], 10)

    async def read(self, deadline: float) -> bytes:
        """Returns the next piece of the body, which is empty at the end."""
        while self._is_chunked and self._left == 0:
            # An empty line ends the previous chunk.
            if line := await self._line(deadline):
                self._left = _length(line.partition(";")[0], 16)
                self._is_chunked = self._left > 0
                while not self._is_chunked and await self._line(deadline):
                    pass
        if self._left is None:
            piece, self._buffer = bytes(self._buffer), bytearray()
            return piece or await self._connection.read(deadline)
        if self._left and not self._buffer:
            await self._fill(deadline)
        piece = bytes(self._buffer[: self._left])
        del self._buffer[: self._left]
        self._left -= len(piece)
        return piece

    async def read_all(self, deadline: float) -> bytes:
        """Returns the whole body, and gives the connection back to its endpoint."""
        body = bytearray()
        try:
            while piece := await self.read(deadline):
                body += piece
                if len(body) > BODY_BYTES_MAX:
                    raise OSError(f"the response has more than {BODY_BYTES_MAX} bytes")
        except BaseException:
            self.close()
            raise
        if self.keeps_alive and self._left == 0 and not self._buffer:
            self._endpoint.keep(self._connection)
        else:
            self.close()
        return bytes(body)

    def close(self) -> None:
        self._connection.close()

    async def _line(self, deadline: float) -> str:
        while (end := self._buffer.find(b"\n")) < 0:
            if len(self._buffer) > _LINE_BYTES_MAX:
                raise OSError("a line of the response is too long")
            await self._fill(deadline)
        line = self._buffer[:end].decode("latin-1").rstrip("\r")
        del self._buffer[: end + 1]
        return line

    async def _fill(self, deadline: float) -> None:
        if not (data := await self._connection.read(deadline)):
            raise ConnectionError("the server has closed the connection; is this the extension's HTTP port?")
        self._buffer += data


def _length(text: str, base: int) -> int:
    try:
        if (length := int(text, base)) >= 0:
            return length
    except ValueError:
        pass
    raise OSError(f"the response has the invalid length {text!r}")
