"""HTTP methods, whose handlers get a request as it is and return their own response."""

from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, kw_only=True)
class Http:
    """Serves a method at `/http/TYPE/METHOD/KEY`. It takes an `HttpRequest` and returns an `HttpResponse`.

    The handler first runs without storing anything. At its first change, the grid stores the request as a
    send, and the handler runs again.
    """

    headers: Sequence[str] = ()
    """The headers that the handler gets, besides `content-type` and `id_header`."""
    id_header: str = ""
    """A header that identifies a request, so that repeats have no effect."""
    id_field: str = ""
    """The same for a field of the body: a path in JSON such as `data.id`, or the name of a form's field."""
    body_bytes_max: int = 0
    """Larger bodies are refused. The default is 1 MiB."""
    wait_ms: int = 0
    """If a stored request has no response after this time, its sender gets 202. The default is 2,500."""


@dataclass(kw_only=True)
class HttpRequest:
    """A request as the HTTP port has received it."""

    __afdg_name__ = "afdg.HttpRequest"
    method: str = ""
    path: str = ""
    """The whole path, which is still percent-encoded."""
    query: str = ""
    """The text after the `?`, which is still percent-encoded. It lacks the parameter `access_token`."""
    headers: dict[str, str] = field(default_factory=dict)
    """`content-type` and the headers that the method lists, by their names in lower case."""
    body: bytes = b""
    time_ms: int = 0
    """The time of the request's arrival. Compare a signature's time with it, and not with the clock."""


@dataclass
class HttpResponse:
    """The response of an HTTP method. The default of `content-type` is plain text."""

    __afdg_name__ = "afdg.HttpResponse"
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
