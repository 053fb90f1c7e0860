"""Invalid calls in valid gRPC, by clients, by callers without a valid peer token and by faulty peers."""

from clients.attack import EXTENSION, INVALID, NOISE, STRANGER, TOO_LARGE, UNKNOWN, attack, call
from support import stubs
from support.grid import PEER_TOKEN
from support.wire import Connection, grpc_headers, grpc_message, protobuf

catalog_pb2 = stubs.load("afdg/internal/v1/catalog.proto")[0]
peer_pb2 = stubs.load("afdg/internal/v1/peer.proto")[0]
region_pb2 = stubs.load("afdg/internal/v1/region.proto")[0]

# Calls to agents --------------------------------------------------------------------------------------

call("an unknown type", "/no.such.Type/Do", protobuf((1, "a")), *UNKNOWN)
call("an unknown method", "/counter.v1.Counter/Nope", protobuf((1, "a")), "UNIMPLEMENTED UNKNOWN_METHOD")
call("a type of 10 kB", f"/{'a' * 5_000}.{'B' * 5_000}/Do", b"", *UNKNOWN, *INVALID, "RESOURCE_EXHAUSTED")
call("no key", "/counter.v1.Counter/Get", b"", "INVALID_ARGUMENT KEY_MISSING")
call("an empty key", "/counter.v1.Counter/Get", b"\x0a\x00", "INVALID_ARGUMENT KEY_MISSING")
call(
    "a key of 10 kB", "/counter.v1.Counter/Get", protobuf((1, "k" * 10_000)), "INVALID_ARGUMENT KEY_MALFORMED"
)
call(
    "a key with control characters",
    "/counter.v1.Counter/Get",
    protobuf((1, "a\n\0b")),
    "INVALID_ARGUMENT KEY_MALFORMED",
)
call("a key that is not UTF-8", "/counter.v1.Counter/Get", protobuf((1, b"\xff\xfe")), *INVALID)
call("a key field that is a number", "/counter.v1.Counter/Get", protobuf((1, 7)), *INVALID)
call(
    "a key of 10 kB in the metadata",
    "/counter.v1.Counter/Get",
    b"",
    *INVALID,
    "RESOURCE_EXHAUSTED",
    metadata=(("afdg-key", "k" * 10_000),),
)
call("a request of random bytes", "/counter.v1.Counter/Add", lambda: NOISE.randbytes(1_000), *INVALID)
call("a request that ends within a field", "/counter.v1.Counter/Add", b"\x0a\x64abc", *INVALID)
call("a request with 100,000 nested groups", "/counter.v1.Counter/Add", b"\x0b" * 100_000, *INVALID)
call("a request with field number 0", "/counter.v1.Counter/Add", b"\x00\x01", *INVALID)
call("a field length of 2^64-1", "/counter.v1.Counter/Add", b"\x0a" + b"\xff" * 9 + b"\x01", *INVALID)
call(
    "a request of 5 MiB",
    "/counter.v1.Counter/Add",
    lambda: protobuf((1, "a"), (9, bytes(5 << 20))),
    *TOO_LARGE,
)
call(
    "a request of 64 MiB",
    "/counter.v1.Counter/Add",
    lambda: protobuf((1, "a"), (9, bytes(64 << 20))),
    *TOO_LARGE,
)

# An invalid `traceparent` is ignored.
for name, value, expected in (
    ("afdg-idempotency-key", "k" * 257, INVALID),
    ("afdg-idempotency-key", "", INVALID),
    ("afdg-mode", "shout", INVALID),
    ("afdg-delay", "-5s", INVALID),
    ("afdg-max-staleness", "yesterday", INVALID),
    ("traceparent", "00-zz-zz-zz", ("OK",)),
):
    shown = value if len(value) < 40 else f"{len(value)} bytes"
    call(
        f"{name}: {shown or 'empty'}",
        "/counter.v1.Counter/Get",
        protobuf((1, "hostile")),
        *expected,
        metadata=((name, value),),
    )

GRID = "/afdg.v1.Grid/Call"
call("Grid.Call with random bytes", GRID, lambda: NOISE.randbytes(1_000), "INVALID_ARGUMENT", "INTERNAL")
call("Grid.Call without an agent", GRID, b"", "INVALID_ARGUMENT", "NOT_FOUND")
call("Grid.Call to an agent without '/'", GRID, protobuf((1, "x")), *INVALID)
call("Grid.Call to an unknown type", GRID, protobuf((1, "x.Y/k"), (2, "Do")), *UNKNOWN)
call("Grid.Call without a method", GRID, protobuf((1, "counter.v1.Counter/k")), *INVALID, *UNKNOWN)
call(
    "Grid.Call with a method name of 1 MB",
    GRID,
    protobuf((1, "counter.v1.Counter/k"), (2, "m" * 1_000_000)),
    *INVALID,
    *UNKNOWN,
)
call(
    "Grid.Call to an agent with a key of 1 MB",
    GRID,
    protobuf((1, "a/" + "k" * 1_000_000), (2, "Get")),
    *INVALID,
    *UNKNOWN,
)
call(
    "Grid.Call with a timeout of 2^64-1 ms",
    GRID,
    protobuf((1, "counter.v1.Counter/hostile"), (2, "Get"), (5, 2**64 - 1)),
    "OK",
    *INVALID,
)
call(
    "Grid.CallMany with 1,001 calls",
    "/afdg.v1.Grid/CallMany",
    protobuf(*[(1, b"")] * 1_001),
    *INVALID,
    "RESOURCE_EXHAUSTED",
)
call("Grid.CallMany without calls", "/afdg.v1.Grid/CallMany", b"", "OK", *INVALID)
call("Grid.CallMany with 1,000 empty calls", "/afdg.v1.Grid/CallMany", protobuf(*[(1, b"")] * 1_000), "OK")


@attack(
    "Grid.Pipe with 5,000 invalid calls of the same id",
    EXTENSION,
    "OK",
    "INVALID_ARGUMENT",
    "RESOURCE_EXHAUSTED",
)
def _(target):
    return target.stream(
        "/afdg.v1.Grid/Pipe", (protobuf((1, 7), (2, protobuf((1, "x")))) for _ in range(5_000))
    )


@attack("Grid.Pipe with random bytes", EXTENSION, "OK", "INVALID_ARGUMENT", "INTERNAL")
def _(target):
    return target.stream("/afdg.v1.Grid/Pipe", (NOISE.randbytes(100) for _ in range(100)))


@attack("Grid.Pipe with 1,000 calls, then a connection reset", EXTENSION, "gone")
def _(target):
    one = protobuf((1, 1), (2, protobuf((1, "counter.v1.Counter/hostile"), (2, "Get"))))
    with Connection(target.address) as connection:
        connection.start().request(
            1, grpc_headers("/afdg.v1.Grid/Pipe"), grpc_message(one) * 1_000, end=False
        )
        connection.reset()
    return "gone"


# Admin, reflection and health --------------------------------------------------------------------------

ADMIN = "/afdg.admin.v1."
call("admin: inspect without an agent", f"{ADMIN}Agents/InspectAgent", b"", *INVALID)
call(
    "admin: inspect an agent with a key of 1 MB",
    f"{ADMIN}Agents/InspectAgent",
    protobuf((1, "a/" + "k" * 1_000_000)),
    *INVALID,
    "NOT_FOUND",
)
call("admin: a history without an agent", f"{ADMIN}Agents/ListHistory", b"", *INVALID)
call("admin: a condition of 1 MB", f"{ADMIN}Agents/SearchAgents", protobuf((2, "a" * 1_000_000)), *INVALID)
call("admin: a forged search token", f"{ADMIN}Agents/SearchAgents", protobuf((4, "1-ffff")), *INVALID)
call("admin: an invalid page token", f"{ADMIN}Agents/ListAgents", protobuf((2, "not a token")), *INVALID)
call("admin: a page size of 2^32-1", f"{ADMIN}Agents/ListAgents", protobuf((3, 2**32 - 1)), "OK", *INVALID)
call(
    "admin: transfer a leader without actor and reason",
    f"{ADMIN}Cluster/TransferLeader",
    protobuf((1, 1), (2, 1)),
    *INVALID,
)
call(
    "admin: transfer an unknown region's leader",
    f"{ADMIN}Cluster/TransferLeader",
    protobuf((1, 2**64 - 1), (2, 2**64 - 1), (3, "hostile"), (4, "a test")),
    *INVALID,
    "NOT_FOUND",
)
call(
    "admin: random bytes",
    f"{ADMIN}Cluster/GetStatus",
    lambda: NOISE.randbytes(1_000),
    "INVALID_ARGUMENT",
    "INTERNAL",
    "OK",
)

REFLECTION = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
for name, question in (
    ("a file name of 1 MB", protobuf((3, "f" * 1_000_000))),
    ("the file /etc/passwd", protobuf((3, "/etc/passwd"))),
    ("a symbol of 1,000 dots", protobuf((4, "." * 1_000))),
    ("an extension of an unnamed type", protobuf((5, protobuf((1, ""), (2, 2**31))))),
    ("an empty request", b""),
    ("random bytes", NOISE.randbytes(300)),
):

    @attack(
        f"reflection: {name}",
        EXTENSION,
        "OK",
        "NOT_FOUND",
        "INVALID_ARGUMENT",
        "UNIMPLEMENTED",
        "INTERNAL",
        # The request exceeds its size limit.
        "OUT_OF_RANGE",
    )
    def _(target, question=question):
        return target.stream(REFLECTION, iter([question]))


# Internal services, called without a valid peer token ---------------------------------------------------


def methods_of(*files):
    """Names of all methods that the services of these .proto files have."""
    return tuple(
        f"{service.name}/{method.name}"
        for file in files
        for service in file.DESCRIPTOR.services_by_name.values()
        for method in service.methods
    )


INTERNAL = {
    "catalog": methods_of(catalog_pb2, peer_pb2),
    "region-node": methods_of(region_pb2, peer_pb2),
}
TOKENS = (
    ("without a token", ()),
    ("with an empty token", (("afdg-peer-token", ""),)),
    ("with a wrong token", (("afdg-peer-token", "let-me-in"),)),
    ("with a token of 100 kB", (("afdg-peer-token", "t" * 100_000),)),
    ("with two wrong tokens", (("afdg-peer-token", "a"), ("afdg-peer-token", "b"))),
)

for role, methods in INTERNAL.items():
    for method in methods:
        call(f"{method} without a token", f"/afdg.internal.v1.{method}", b"", *STRANGER, roles=(role,))
    for name, metadata in TOKENS[1:]:
        # The HTTP/2 layer may refuse headers of 100 kB.
        expected = (
            STRANGER
            if "100 kB" not in name
            else (*STRANGER, "RESOURCE_EXHAUSTED", "UNAVAILABLE", "INTERNAL", "UNKNOWN")
        )
        call(
            f"{methods[0]} {name}",
            f"/afdg.internal.v1.{methods[0]}",
            b"",
            *expected,
            roles=(role,),
            metadata=metadata,
        )
    for method in {
        other for other_role, others in INTERNAL.items() if other_role != role for other in others
    } - set(methods):
        call(
            f"{method}, which this server does not provide",
            f"/afdg.internal.v1.{method}",
            b"",
            "UNIMPLEMENTED",
            roles=(role,),
        )

for method in sorted({method for methods in INTERNAL.values() for method in methods}):
    call(f"{method} at an extension", f"/afdg.internal.v1.{method}", b"", *UNKNOWN, *STRANGER)


# Internal services, called by a faulty peer with a valid token ------------------------------------------

NONSENSE = (
    ("an empty message", b""),
    ("random bytes", NOISE.randbytes(500)),
    ("maximum numbers", protobuf(*((number, 2**64 - 1) for number in range(1, 12)))),
    ("texts of 100 kB", protobuf(*((number, "x" * 100_000) for number in range(1, 8)))),
)
SERVERS, GROUPS = range(1, 4), range(20)
# All kinds, and one that does not exist.
KINDS = range(len(peer_pb2.PeerKind.keys()) + 1)
# Frames that the server decodes, with invalid contents.
FRAMES = {
    "Peer/Exchange": (
        (
            "messages for an unknown group",
            protobuf(*((1, protobuf((1, 1), (2, 10**9), (3, 1), (7, to))) for to in SERVERS)),
        ),
        (
            "random bytes for existing groups",
            protobuf(
                *(
                    (
                        1,
                        protobuf(
                            (1, group), (2, group), (3, kind), (5, version + NOISE.randbytes(64)), (7, to)
                        ),
                    )
                    for to in SERVERS
                    for group in GROUPS
                    for kind in KINDS
                    for version in (b"", b"\x01", b"\x02")
                )
            ),
        ),
    ),
    "RegionNode/Forward": (
        (
            "a message for an unknown region",
            protobuf((1, protobuf((1, 1), (2, 10**9), (4, "x.Y"), (5, "k")))),
        ),
        (
            "messages without ids, or with random ones",
            protobuf(
                *(
                    (
                        1,
                        protobuf(
                            (1, n),
                            (2, region),
                            (4, "counter.v1.Counter"),
                            (5, "k"),
                            (6, "Get"),
                            (7, NOISE.randbytes(n)),
                        ),
                    )
                    for region in GROUPS
                    for n in (0, 1, 15, 16, 17)
                )
            ),
        ),
        (
            "control messages of random bytes",
            protobuf(
                *(
                    (
                        1,
                        protobuf(
                            (1, field),
                            (2, region),
                            (4, "counter.v1.Counter"),
                            (5, "k"),
                            (7, bytes(16)),
                            (field, NOISE.randbytes(8)),
                        ),
                    )
                    for region in GROUPS
                    for field in (11, 13, 15)
                )
            ),
        ),
    ),
}
TYPED = (
    "OK",
    "INVALID_ARGUMENT",
    "NOT_FOUND",
    "FAILED_PRECONDITION",
    "UNAVAILABLE",
    "INTERNAL",
    "UNKNOWN",
    "DEADLINE_EXCEEDED",
    "RESOURCE_EXHAUSTED",
    "ABORTED",
    "CANCELLED",
)

for role, methods in INTERNAL.items():
    for method in methods:
        for name, body in NONSENSE + FRAMES.get(method, ()):

            @attack(f"a faulty peer: {method} with {name}", (role,), *TYPED)
            def _(target, method=method, body=body):
                token = (("afdg-peer-token", PEER_TOKEN),)
                return target.stream(f"/afdg.internal.v1.{method}", iter([body]), token, seconds=1)
