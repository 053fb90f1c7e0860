"""The type of an attack, and functions that register attacks. An attack is a function that sends hostile
requests to a target and returns a description of the response. The attacks themselves are in
the files attacks_on_*.py.

A server may close a connection if it can't parse the input. It must answer a well-formed call with a status.
If the call reaches the grid's own code, the status must contain a reason. `expected` lists the permitted
responses: the description must contain one of them.
"""

import dataclasses
import random
from collections.abc import Callable

from support.wire import ACK, PREFACE, SETTINGS, Connection, frame, grpc_headers

# The seed is fixed, so that every run sends the same bytes.
NOISE = random.Random(20)

ALL = ("extension", "catalog", "region-node")
EXTENSION = ("extension",)
SERVERS = ("catalog", "region-node")

# The server reports a connection error or closes the connection.
HANGS_UP = ("goaway", "closed", "reset", "HTTP/1.1 4", "HTTP 4")
# The HTTP/2 or gRPC layer refuses a malformed call. 3 is INVALID_ARGUMENT, 5 NOT_FOUND, 7 PERMISSION_DENIED,
# 8 RESOURCE_EXHAUSTED, 11 OUT_OF_RANGE, 12 UNIMPLEMENTED, 13 INTERNAL.
REFUSES = (*HANGS_UP, *(f"grpc-status {code}" for code in (3, 5, 7, 8, 11, 12, 13)))
INVALID = ("INVALID_ARGUMENT KEY_", "INVALID_ARGUMENT REQUEST_MALFORMED", "INVALID_ARGUMENT INVALID_REQUEST")
UNKNOWN = ("NOT_FOUND UNKNOWN_TYPE", "UNIMPLEMENTED")
TOO_LARGE = ("RESOURCE_EXHAUSTED", "OUT_OF_RANGE")
STRANGER = ("PERMISSION_DENIED NOT_A_PEER",)


@dataclasses.dataclass(frozen=True)
class Attack:
    name: str
    roles: tuple[str, ...]
    expected: tuple[str, ...]
    run: Callable


ATTACKS: list[Attack] = []


def attack(name, roles, *expected):
    """Registers the decorated function as an attack."""

    def add(run):
        ATTACKS.append(Attack(name, roles, expected, run))
        return run

    return add


def raw(name, data, *expected, roles=ALL):
    """Registers an attack that connects, sends `data` and reads the response."""

    @attack(name, roles, *expected)
    def _(target):
        with Connection(target.address) as connection:
            return connection.send(data).answer()


def call(name, path, body, *expected, roles=EXTENSION, metadata=()):
    """Registers an attack that makes one gRPC call with the encoded request `body`."""

    @attack(name, roles, *expected)
    def _(target):
        return target.call(path, body() if callable(body) else body, metadata)


def started(*frames):
    return PREFACE + frame(SETTINGS) + frame(SETTINGS, ACK) + b"".join(frames)


def framed(name, body, *expected, headers=None, path=None, roles=ALL, seconds=5.0, end=True):
    """Registers an attack that sends one HTTP/2 request with the given headers and body."""

    @attack(name, roles, *expected)
    def _(target):
        chosen = headers if headers is not None else grpc_headers(path or target.path)
        with Connection(target.address) as connection:
            connection.start().request(1, chosen, body, end=end)
            return connection.answer(seconds=seconds)
