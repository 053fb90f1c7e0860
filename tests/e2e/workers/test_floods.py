"""One identity floods the limits on concurrent work, and another one goes on."""

import concurrent.futures
import contextlib
import itertools
import queue
import re
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import httpx
import pytest

from support import stubs
from support.grid import REASON
from support.tokens import jwt
from support.waiting import SECONDS_MAX
from workers.client import CHANNEL_OPTIONS
from workers.grid import metric
from workers.project import Project
from workers.public import TOKEN_SECONDS, PublicGrid

pytestmark = pytest.mark.release

TENANT = "python.v1.Tenant"
OPEN_FILES = 512
LARGE = 1_000_000 * "x"
TEN_MINUTES_MS = 600_000
grid_pb2, grid_pb2_grpc = stubs.load("afdg/v1/grid.proto")
topics_pb2, topics_pb2_grpc = stubs.load("afdg/v1/topics.proto")


class Flood:
    """Eve's requests, which stay open until the test ends."""

    def __init__(self, tenants: PublicGrid, kept: contextlib.ExitStack) -> None:
        self.tenants, self.grid, self._kept = tenants, tenants.grid, kept
        self.channel = kept.enter_context(
            grpc.insecure_channel(self.grid.listen["extension"], CHANNEL_OPTIONS)
        )
        self.stub = grid_pb2_grpc.GridStub(self.channel)
        self.token = jwt(TOKEN_SECONDS, "eve")
        self.as_eve = [("authorization", f"Bearer {self.token}")]
        self.ended = threading.Event()
        kept.callback(self.ended.set)
        self._texts: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._numbers = itertools.count()

    def start(self, request: Callable[[], Any]) -> None:
        """Runs a request in a thread, and notes its responses and its error."""

        def note() -> None:
            try:
                for response in request():
                    self._texts.put(str(response))
            except (grpc.RpcError, OSError) as error:
                self._texts.put(str(error))

        threading.Thread(target=note, daemon=True).start()

    def pipe(self, requests: list[Any]) -> None:
        self.start(lambda: self.stub.Pipe(iter(requests), metadata=self.as_eve))

    def connect(self, head: str, body: bytes = b"") -> socket.socket:
        host, port = self.grid.http["extension"].split(":")
        connection = self._kept.enter_context(socket.create_connection((host, int(port)), SECONDS_MAX))
        with contextlib.suppress(ConnectionError):
            lines = [head, "host: localhost", f"authorization: Bearer {self.token}", "", ""]
            connection.sendall("\r\n".join(lines).encode() + body)
        return connection

    def await_refusal(self, what: str, further: Callable[[], Any] = list) -> None:
        """`what` is a pattern. Starts the request `further` again and again meanwhile."""
        seen = set()

        def is_refused() -> bool:
            self.start(further)
            while not self._texts.empty():
                seen.add(self._texts.get().replace("\\'", "'")[:600])
            return any(re.search(f"'jwt:eve' has used up its share of {what}", text) for text in seen)

        try:
            self.grid.wait(f"a refusal names {what}", is_refused)
        except TimeoutError as error:
            error.add_note(str(seen))
            raise

    def check_others(self) -> None:
        """Ann may have to retry only while a burst starts, because processor time has no shares."""

        def is_served() -> bool:
            try:
                self._serve_ann()
            except (AssertionError, grpc.RpcError) as error:
                if "at its limit wait_ms_max" not in str(error):
                    raise
                return False
            return True

        self.grid.wait("Ann is served", is_served)

    def _serve_ann(self) -> None:
        """Uses new connections and large requests."""
        ann, key = self.tenants.client("ann"), f"ann:{next(self._numbers)}"
        ann.event_hooks["response"] = [check_status]
        ann.post(f"/{TENANT}/Note", json={"key": key, "text": "first"})
        with ann.stream("GET", f"/{TENANT}/Watch", params={"key": key}) as stream:
            lines = stream.iter_lines()
            assert any("first" in line for line in lines)
            wait = {"key": key, "seconds": 0.01, "padding": LARGE}
            ann.post(f"/{TENANT}/Wait", json=wait)
            ann.post(f"/send/{TENANT}/Note", json={"key": key, "text": "second"})
            assert any("second" in line for line in lines)
        with grpc.insecure_channel(self.grid.listen["extension"], CHANNEL_OPTIONS) as channel:
            stub = grid_pb2_grpc.GridStub(channel)
            as_ann = [("authorization", ann.headers["authorization"])]
            note = grid_pb2.CallRequest(agent=f"{TENANT}/{key}", method="Note", request=text_request(LARGE))
            stub.Call(note, SECONDS_MAX, as_ann)
            scatter = grid_pb2.ScatterRequest(type=TENANT, key_prefix="ann:", method="Who")
            assert "jwt:ann" in str(list(stub.Scatter(scatter, SECONDS_MAX, as_ann)))


def check_status(response: httpx.Response) -> None:
    assert response.is_success, response.read().decode()


def text_request(text: str) -> bytes:
    """Field 2 of this message is a text, as in the tenants' requests."""
    return bytes(grid_pb2.CallRequest(method=text).SerializeToString())


@pytest.fixture
def flood(afdg: Path, scratch: Path, as_administrator: None) -> Iterator[Flood]:
    tenants = PublicGrid(Project(afdg, scratch / "project", "tenants.py"), TENANT)
    tenants.grid.commands["extension"][:0] = ["sh", "-c", f'ulimit -n {OPEN_FILES} && exec "$@"', "-"]
    with tenants.running(), contextlib.ExitStack() as kept:
        tenants.add_rules(["jwt:*", "call", f"{TENANT}/{{subject}}:*"])
        note = {"key": "eve:first", "text": "first"}
        tenants.client("eve").post(f"/{TENANT}/Note", json=note).raise_for_status()
        yield Flood(tenants, kept)


def test_the_limits_of_an_extension(flood: Flood) -> None:
    scatter = grid_pb2.ScatterRequest(
        type=TENANT, key_prefix="eve:", method="Linger", timeout_ms=TEN_MINUTES_MS
    )
    for _ in range(64):
        flood.start(lambda: flood.stub.Scatter(scatter, metadata=flood.as_eve))
    flood.await_refusal("this extension's scatters")

    def unfinished() -> Iterator[bytes]:
        yield text_request(LARGE)
        flood.ended.wait()

    call = flood.channel.stream_unary(f"/{TENANT}/Who")
    for _ in range(100):
        flood.start(lambda: [call(unfinished(), metadata=flood.as_eve)])
    flood.await_refusal("this port's memory")
    flood.check_others()

    upload = f"POST /{TENANT}/Note HTTP/1.1\r\ncontent-type: application/json\r\ncontent-length: 2000000"
    for _ in range(100):
        connection = flood.connect(upload, LARGE.encode())
        flood.start(lambda connection=connection: iter(lambda: connection.recv(1_000), b""))
    flood.await_refusal("this port's memory")
    flood.check_others()


def test_connections(flood: Flood) -> None:
    def open_streams() -> None:
        for _ in range(OPEN_FILES):
            with contextlib.suppress(ConnectionError):
                flood.connect(f"GET /{TENANT}/Watch?key=eve:first HTTP/1.1").recv(1)

    open_streams()
    ann = flood.tenants.client("ann")
    ann.post(f"/{TENANT}/Note", json={"key": "ann:own", "text": "before"}).raise_for_status()
    with ann.stream("GET", f"/{TENANT}/Watch?key=ann:own") as stream:
        open_streams()
        assert metric(flood.grid, "extension", 'afdg_port_connections{port="clients"') > OPEN_FILES / 2
        flood.check_others()
        ann.post(f"/{TENANT}/Note", json={"key": "ann:own", "text": "after"}).raise_for_status()
        assert any("after" in line for line in stream.iter_lines()), "Ann's connection was not evicted"


def test_waiting_reads(flood: Flood) -> None:
    def read(who: str, wait_ms: int) -> Any:
        notes = {"agent": f"{TENANT}/{who}:first", "entity": "notes"}
        request = topics_pb2.ReadRequest(entity=notes, offset=1, wait_ms=wait_ms)
        return stub.Read(request, None, [("authorization", f"Bearer {jwt(TOKEN_SECONDS, who)}")])

    stub = topics_pb2_grpc.TopicsStub(flood.channel)
    for _ in range(600):
        flood.start(lambda: [read("eve", 60_000)])
    flood.await_refusal("this extension's waiting reads")
    note = {"key": "ann:first", "text": "first"}
    flood.tenants.client("ann").post(f"/{TENANT}/Note", json=note).raise_for_status()
    assert read("ann", 100).next_offset == 1


def test_searches_and_calls_while_the_nodes_hang(flood: Flood) -> None:
    def find(who: str) -> Any:
        request = grid_pb2.FindRequest(type=TENANT, key_prefix=f"{who}:", conditions=["refusal = a"])
        stub = flood.stub if who == "eve" else grid_pb2_grpc.GridStub(channel)
        return stub.Find(request, SECONDS_MAX, [("authorization", f"Bearer {jwt(TOKEN_SECONDS, who)}")])

    def is_found_by_ann() -> bool:
        """A search waits only a few seconds for a region. A refusal has another code."""
        try:
            return not find("ann").keys
        except grpc.RpcError as error:
            if error.code() not in (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE):
                raise
            return False

    def who_of_ann() -> Any:
        patient = {"connect-timeout-ms": str(1_000 * SECONDS_MAX)}
        return flood.tenants.client("ann").post(f"/{TENANT}/Who", json={"key": "ann:own"}, headers=patient)

    def is_publish_refused() -> bool:
        request = topics_pb2.PublishRequest(topic="eves", records=[{"value": b"a"}])
        with pytest.raises(grpc.RpcError) as failed:
            topics_pb2_grpc.TopicsStub(flood.channel).Publish(request, 1, flood.as_eve)
        return "'jwt:eve' has used up its share" in str(failed.value.details())

    flood.grid.output("topic", "create", "eves", "--partitions=1", REASON)
    flood.tenants.add_rules(["jwt:eve", "publish", "eves"])
    nodes = [flood.grid.running[node] for node in flood.grid.nodes]
    channel = grpc.insecure_channel(flood.grid.listen["extension"], CHANNEL_OPTIONS)
    with concurrent.futures.ThreadPoolExecutor() as threads, channel:
        for node in nodes:
            node.send_signal(signal.SIGSTOP)
        for _ in range(256):
            flood.start(lambda: [find("eve")])
        flood.await_refusal("this extension's searches")
        call = grid_pb2.CallRequest(agent=f"{TENANT}/eve:first", method="Who", timeout_ms=TEN_MINUTES_MS)
        many = grid_pb2.CallManyRequest(calls=1_000 * [call], parallel_max=1_000)
        for _ in range(66):
            flood.start(lambda: [flood.stub.CallMany(many, metadata=flood.as_eve)])
        # A batch responds only when all of its calls have ended, so single calls look for the refusal. Which
        # limit they meet depends on how much the kernel buffers for the nodes.
        flood.await_refusal(
            "this extension's (queue for a node|messages in flight)",
            lambda: [flood.stub.Call(call, metadata=flood.as_eve)],
        )
        flood.grid.wait("records count against the same shares", is_publish_refused)
        found = threads.submit(flood.grid.wait, "Ann's search has a result", is_found_by_ann)
        called = threads.submit(who_of_ann)
        assert not concurrent.futures.wait([found, called], 1).done, "neither is refused"
        flood.channel.close()
        for node in nodes:
            node.send_signal(signal.SIGCONT)
        found.result()
        assert called.result().json() == {"value": ["jwt:ann"]}, called.result().text


@pytest.mark.parametrize("how", ["calls", "sends", "delayed sends", "sends of agents"])
def test_running_turns(flood: Flood, how: str) -> None:
    def request(number: int) -> Any:
        agent = f"{TENANT}/eve:{number}"
        if how == "calls":
            call = grid_pb2.CallRequest(agent=agent, method="Linger", timeout_ms=TEN_MINUTES_MS)
            return grid_pb2.PipeRequest(id=number, call=call)
        method = "PassOn" if how == "sends of agents" else "Linger"
        send = grid_pb2.SendRequest(agent=agent, method=method, delay_ms=5_000 * (how != "sends"))
        return grid_pb2.PipeRequest(id=number, send=send)

    def has_filled_the_turns() -> bool:
        return "share of the running turns" in eve.post(f"/{TENANT}/Who", json={"key": "eve:first"}).text

    grid, eve = flood.grid, flood.tenants.client("eve")
    flood.pipe([request(number) for number in range(2_000)])
    grid.wait("Eve's turns run", has_filled_the_turns)
    flood.check_others()
    # A new leader starts the stored sends again.
    grid.kill(grid.json("region", "list")[0]["leader_name"])
    grid.wait("Eve's turns run again", has_filled_the_turns)
    flood.check_others()


def test_a_route_has_a_rate_by_default(flood: Flood) -> None:
    flood.tenants.add_rules(["jwt:*", "call", f"{TENANT}/{{subject}}", "--method=$http:Ping"])
    head = f"GET /http/{TENANT}/Ping/eve HTTP/1.1"

    def is_limited() -> bool:
        connections = [flood.connect(head) for _ in range(200)]
        responses = [connection.recv(1_000) for connection in connections]
        for connection in connections:
            connection.close()
        return any(response.startswith(b"HTTP/1.1 429") for response in responses)

    flood.grid.wait("a request is refused", is_limited, pause_seconds=0)
    assert flood.tenants.client("ann").get(f"/http/{TENANT}/Ping/ann").text == "pong"
