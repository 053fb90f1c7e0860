"""Clients that stop in the middle of a request, or don't read their responses.

Each function starts some, and returns once the extension has taken or refused their load. They stay connected
until `stack` is closed. Libraries can't stop in the middle of a message, so slow writers use sockets.
"""

import json
import select
import struct
import threading
from contextlib import ExitStack

import grpc

from support import kafka_wire, stubs, wire
from support.grid import Grid

MIB = 1 << 20
CUSTOMER, SHOW, TOPIC = "shop.v1.Customer", "tickets.v1.Show", "backlog"
# The key of the agents whose responses are large.
KEY = "large"
SUMMARY = f"/{CUSTOMER}/GetSummary"
# Size of the text in each response, stream message and record.
TEXT_BYTES = 1_000_000
grid_pb2, grid_pb2_grpc = stubs.load("afdg/v1/grid.proto")
topics_pb2, topics_pb2_grpc = stubs.load("afdg/v1/topics.proto")
CALL = grid_pb2.CallRequest(agent=f"{CUSTOMER}/{KEY}", method="GetSummary")
READ = topics_pb2.ReadRequest(partition={"topic": TOPIC}, bytes_max=4 * MIB)
CHANNEL_OPTIONS = [
    ("grpc.enable_http_proxy", 0),
    # Gives each channel its own connection.
    ("grpc.use_local_subchannel_pool", 1),
    # Otherwise, the library enlarges its windows, and buffers responses in the test's process.
    ("grpc.http2.bdp_probe", 0),
]


def open_channel(grid: Grid) -> grpc.Channel:
    return grpc.insecure_channel(grid.listen["extension"], CHANNEL_OPTIONS)


def grpc_readers(grid: Grid, stack: ExitStack, path: str, request: bytes, channels: int, each: int) -> None:
    """On the wire, a unary call is the same as a stream, which the library reads only on demand."""
    methods = [stack.enter_context(open_channel(grid)).unary_stream(path) for _ in range(channels)]
    calls = [method(request) for method in methods for _ in range(each)]
    for call in calls:
        stack.callback(call.cancel)
        call.initial_metadata()


def unary_readers(grid: Grid, stack: ExitStack) -> None:
    grpc_readers(grid, stack, SUMMARY, wire.protobuf((1, KEY)), channels=10, each=40)


def topic_readers(grid: Grid, stack: ExitStack) -> None:
    grpc_readers(grid, stack, "/afdg.v1.Topics/Read", READ.SerializeToString(), channels=16, each=4)


def stream_readers(grid: Grid, stack: ExitStack) -> None:
    grpc_readers(grid, stack, f"/{SHOW}/Watch", wire.protobuf((1, KEY)), channels=4, each=25)


def scatter_readers(grid: Grid, stack: ExitStack) -> None:
    request = grid_pb2.ScatterRequest(type=CUSTOMER, method="GetSummary", timeout_ms=300_000)
    grpc_readers(grid, stack, "/afdg.v1.Grid/Scatter", request.SerializeToString(), channels=4, each=8)


def pipe_readers(grid: Grid, stack: ExitStack) -> None:
    for _ in range(8):
        has_sent = threading.Event()

        def requests(has_sent=has_sent):
            yield from (grid_pb2.PipeRequest(id=number, call=CALL) for number in range(30))
            has_sent.set()

        pipe = grid_pb2_grpc.GridStub(stack.enter_context(open_channel(grid))).Pipe(requests())
        stack.callback(pipe.cancel)
        grid.wait("the pipe has sent its calls", lambda p=pipe, e=has_sent: e.is_set() or p.done())


def grpc_writers(grid: Grid, stack: ExitStack) -> None:
    """Stays within the first windows of HTTP/2."""
    start = wire.grpc_message(bytes(TEXT_BYTES), length=2 * TEXT_BYTES)
    for _ in range(16):
        connection = stack.enter_context(wire.Connection(grid.listen["extension"])).start()
        connection.socket.recv(1)
        connection.send(wire.frame(wire.SETTINGS, wire.ACK))
        for stream in range(1, 31, 2):
            connection.request(stream, wire.grpc_headers(SUMMARY), start, end=False)


def socket_clients(stack: ExitStack, address: str, request: bytes, count: int) -> list[wire.Connection]:
    return [
        stack.enter_context(wire.Connection(address, receive_buffer=4_096)).send(request)
        for _ in range(count)
    ]


def socket_readers(grid: Grid, stack: ExitStack, address: str, request: bytes, count: int) -> None:
    waiting = select.poll()
    for connection in socket_clients(stack, address, request, count):
        waiting.register(connection.socket, select.POLLIN)
    grid.wait("all have the start of a response", lambda: len(waiting.poll(0)) == count)


def post(path: str, body: bytes, missing_bytes: int = 0) -> bytes:
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    head += f"Origin: http://localhost\r\nContent-Length: {len(body) + missing_bytes}\r\n\r\n"
    return head.encode() + body


def http_readers(grid: Grid, stack: ExitStack) -> None:
    """Each response exceeds the kernel's buffers."""
    request = post(f"/{CUSTOMER}/ListPurchases", json.dumps({"customer": KEY}).encode())
    socket_readers(grid, stack, grid.http["extension"], request, 64)


def event_readers(grid: Grid, stack: ExitStack) -> None:
    request = f"GET /{SHOW}/Watch?show={KEY} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()
    socket_readers(grid, stack, grid.http["extension"], request, 32)


def http_writers(grid: Grid, stack: ExitStack) -> None:
    socket_clients(stack, grid.http["extension"], post(SUMMARY, 4 * MIB * b" ", missing_bytes=1), 40)


def console_readers(grid: Grid, stack: ExitStack) -> None:
    read = {"partition": {"topic": TOPIC}, "bytes_max": 4 * MIB}
    request = post("/api/afdg.v1.Topics/Read", json.dumps(read).encode())
    socket_readers(grid, stack, grid.console["extension"], request, 16)


def console_writers(grid: Grid, stack: ExitStack) -> None:
    request = post("/api/afdg.v1.Grid/Call", 500_000 * b" ", missing_bytes=1)
    socket_clients(stack, grid.console["extension"], request, 64)


def kafka_readers(grid: Grid, stack: ExitStack) -> None:
    fields = kafka_wire.fetch_fields(TOPIC, [0])
    fields["topics"][0]["partitions"][0]["partition_max_bytes"] = 8 * MIB
    with kafka_wire.Connection(grid.broker) as encoder:
        fetch = encoder.encode("Fetch", **fields)
    socket_readers(grid, stack, grid.broker, 10 * fetch, 100)


def kafka_writers(grid: Grid, stack: ExitStack) -> None:
    """The port makes clients wait for memory, so most of these can't send all that they have."""
    start = struct.pack(">i", 4 * MIB + 1) + bytes(4 * MIB)
    for _ in range(20):
        connection = stack.enter_context(wire.Connection(grid.broker))
        connection.socket.settimeout(0.2)
        connection.send(start)


ALL = [
    unary_readers,
    topic_readers,
    stream_readers,
    scatter_readers,
    pipe_readers,
    grpc_writers,
    http_readers,
    event_readers,
    http_writers,
    console_readers,
    console_writers,
    kafka_readers,
    kafka_writers,
]
