"""Reads the errors of the HTTP port, and decides which of them a client retries."""

import base64
import random
import ssl
from typing import Any

import msgspec

from ._errors import CallError, Code, GridError, Refused
from ._http import NotConnected

_UNKNOWN = frozenset(["OUTCOME_UNKNOWN", "DEADLINE_OUTCOME_UNKNOWN", "TURN_STUCK"])
# Final errors that don't prove that a message has changed nothing.
_MAY_FOLLOW_AN_EFFECT = frozenset(["ID_EXPIRED", "INTERNAL", "REPLY_ERASED", "TURN_ABANDONED"])
_WITHOUT_EFFECT = frozenset(
    [
        "CLOCKS_APART",
        "DEADLINE_EXCEEDED",
        "DISK_FULL",
        "DRAINING",
        "NOT_LEADER",
        "NOT_READY",
        "NO_LEADER",
        "OVERLOADED",
        "PAUSED",
        "STALE_ROUTE",
        "UNREACHABLE",
    ]
)
_BACKOFF_SECONDS_MIN = 0.02
_BACKOFF_SECONDS_MAX = 1.0
# The answers of proxies, which have no reason of the grid.
_OF_STATUS = {
    401: ("NOT_AUTHENTICATED", Code.UNAUTHENTICATED),
    403: ("ACCESS_DENIED", Code.PERMISSION_DENIED),
    404: ("NOT_FOUND", Code.NOT_FOUND),
    413: ("MESSAGE_TOO_LARGE", Code.RESOURCE_EXHAUSTED),
    429: ("OVERLOADED", Code.RESOURCE_EXHAUSTED),
}
# Jitter must differ between processes that seed the global generator alike.
_RANDOM = random.SystemRandom()


class Failure(Exception):
    """The error of one attempt, with the delay in seconds that the server has asked for."""

    def __init__(self, error: CallError, delay: float = 0) -> None:
        self.error = error
        self.delay = delay
        reason = error.reason if isinstance(error, GridError) else None
        self.is_transient = reason in _UNKNOWN or reason in _WITHOUT_EFFECT
        self.may_have_effect = (
            reason in _UNKNOWN or reason in _MAY_FOLLOW_AN_EFFECT or "changed_others" in error.metadata
        )

    def pause(self, failures: int) -> float:
        """The jitter comes on top of the grid's delay, because many clients get the same delay."""
        backoff = min(_BACKOFF_SECONDS_MIN * 2.0 ** min(failures - 1, 16), _BACKOFF_SECONDS_MAX)
        return self.delay + backoff * _RANDOM.uniform(0.5, 1)


def failure_of_connection(error: OSError, url: str) -> Failure:
    if isinstance(error, NotConnected):
        failure = Failure(GridError("UNREACHABLE", str(error), code=Code.UNAVAILABLE))
        # Waiting would not make a certificate trusted.
        failure.is_transient = not isinstance(error.__cause__, ssl.SSLCertVerificationError)
        return failure
    if isinstance(error, TimeoutError):
        text = f"{url} has not responded in time"
        return Failure(GridError("DEADLINE_OUTCOME_UNKNOWN", text, code=Code.DEADLINE_EXCEEDED))
    return Failure(
        GridError("OUTCOME_UNKNOWN", f"the request to {url} broke: {error}", code=Code.UNAVAILABLE)
    )


def failure_of_response(status: int, body: bytes) -> Failure:
    try:
        found = msgspec.json.decode(body)
        details = {detail["type"]: detail for detail in found["details"]}
        info = details["google.rpc.ErrorInfo"]["debug"]
        code = Code[found["code"].upper().replace("CANCELED", "CANCELLED")]
        cls = GridError if info["domain"] == "afdg" else Refused
        error = cls(info["reason"], found["message"], code=code, metadata=info["metadata"])
        return Failure(error, _delay(details.get("google.rpc.RetryInfo")))
    except (msgspec.DecodeError, LookupError, TypeError, ValueError, AttributeError):
        text = f"HTTP status {status}: {body[:200].decode(errors='replace')!r}"
    if status == 505:
        text = "this is the gRPC port; use the extension's HTTP port, which 'afdg dev' has at 7470"
    is_open = (status >= 500 and status != 505) or status in (408, 499)
    other = ("OUTCOME_UNKNOWN", Code.UNAVAILABLE) if is_open else ("REQUEST_MALFORMED", Code.INVALID_ARGUMENT)
    reason, code = _OF_STATUS.get(status, other)
    return Failure(GridError(reason, text, code=code))


def _delay(detail: Any) -> float:
    """Decodes `RetryInfo`, whose only field is a duration. The header `Retry-After` has whole seconds."""
    encoded = iter(base64.b64decode(detail["value"] + "==")[2:] if detail else b"")
    fields = {}
    for tag in encoded:
        number = 0
        for position, byte in enumerate(encoded):
            number |= (byte & 0x7F) << 7 * position
            if byte < 0x80:
                break
        fields[tag >> 3] = number
    return fields.get(1, 0) + fields.get(2, 0) / 1e9
