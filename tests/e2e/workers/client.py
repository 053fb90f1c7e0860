"""A stock gRPC client, and threads that keep calling."""

import concurrent.futures
import contextlib
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import grpc
from google.protobuf.message_factory import GetMessageClass
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from support.waiting import SECONDS_MAX, wait_until
from workers.project import Project

CHANNEL_OPTIONS = [
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_reconnect_backoff_ms", 200),
]
# The reasons after which docs/clients/errors.md recommends a retry. An error without details has none.
TRANSIENT = {"", "OVERLOADED", "NO_LEADER", "NOT_READY", "DEADLINE_EXCEEDED"}
TRANSIENT |= {"OUTCOME_UNKNOWN", "DEADLINE_OUTCOME_UNKNOWN"}
# The grid's default deadline.
CALL_SECONDS_MAX = 30
POLL_SECONDS = 0.05


class CallError(Exception):
    def __init__(self, what: str, error: Any) -> None:
        status, info = rpc_status.from_call(error), error_details_pb2.ErrorInfo()
        for detail in status.details if status else []:
            detail.Unpack(info)
        self.reason, self.message = info.reason, error.details()
        super().__init__(f"{what}: {error.code().name} {self.reason}: {self.message}")


class Client:
    """Knows the API that the project has at the client's creation."""

    def __init__(
        self,
        address: str,
        project: Project,
        call_seconds_max: float = CALL_SECONDS_MAX,
        examples: Sequence[str] = (),
    ) -> None:
        self._pool, self._seconds = project.descriptors(examples), call_seconds_max
        self._channel = grpc.insecure_channel(address, CHANNEL_OPTIONS)

    def call(self, agent: str, method: str, metadata: dict[str, str] | None = None, **fields: Any) -> Any:
        """Makes one attempt, and returns the response or raises `CallError`."""
        agent_type, _, key = agent.partition("/")
        described = self._pool.FindServiceByName(agent_type).methods_by_name[method]
        # The examples have other names for the key, and it is their first field.
        names = described.input_type.fields_by_name
        fields["key" if "key" in names else next(iter(names))] = key
        request = GetMessageClass(described.input_type)(**fields)
        stub = self._channel.unary_unary(f"/{agent_type}/{method}")
        try:
            encoded = stub(request.SerializeToString(), self._seconds, list((metadata or {}).items()))
        except grpc.RpcError as error:
            raise CallError(f"{agent} {method}", error) from None
        return GetMessageClass(described.output_type).FromString(encoded)

    def stream(self, agent: str, method: str, cursor: str = "") -> Any:
        """Opens a stream, which can be iterated and cancelled."""
        agent_type, _, key = agent.partition("/")
        described = self._pool.FindServiceByName(agent_type).methods_by_name[method]
        request = GetMessageClass(described.input_type)(key=key)
        decode = GetMessageClass(described.output_type).FromString
        stub = self._channel.unary_stream(f"/{agent_type}/{method}", None, decode)
        return stub(request.SerializeToString(), metadata=[("afdg-cursor", cursor)] if cursor else [])

    def call_with_retries(
        self, agent: str, method: str, *, until: threading.Event | None = None, **fields: Any
    ) -> Any:
        """Retries transient errors until the event `until` is set. Without it, for `SECONDS_MAX`."""
        metadata, give_up = {"afdg-idempotency-key": str(uuid.uuid4())}, time.monotonic() + SECONDS_MAX
        while True:
            try:
                return self.call(agent, method, metadata, **fields)
            except CallError as error:
                if error.reason not in TRANSIENT or (until.is_set() if until else time.monotonic() > give_up):
                    raise
            time.sleep(POLL_SECONDS)

    def failure(
        self, agent: str, method: str, metadata: dict[str, str] | None = None, **fields: Any
    ) -> CallError:
        """Makes a call that must fail."""
        try:
            response = self.call(agent, method, metadata, **fields)
        except CallError as error:
            return error
        raise AssertionError(f"{agent} {method} {fields} has succeeded: {str(response)[:200]}")


class Load:
    """Each lane is a thread that repeats `step(lane, number)`. The numbers count from 1."""

    def __init__(self, lanes: int, step: Callable[[int, int], None], pause_seconds: float) -> None:
        self.counts = [0] * lanes
        # The duration of each lane's slowest step, in seconds.
        self.longest = [0.0] * lanes
        self._step, self._pause_seconds = step, pause_seconds
        self._threads: list[concurrent.futures.Future[None]] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(len(self.counts)) as pool:
            self._threads = [pool.submit(self._run, lane, stop) for lane in range(len(self.counts))]
            try:
                self.wait_for_progress()
                yield
                self.wait_for_progress()
            finally:
                stop.set()
        for thread in self._threads:
            thread.result()

    def wait_for_progress(self) -> None:
        """Waits until each lane has finished its current step. Fails as soon as a step has failed."""
        before = list(self.counts)

        def has_progressed() -> bool:
            for thread in self._threads:
                if thread.done():
                    thread.result()
            return all(new > old for old, new in zip(before, self.counts, strict=True))

        wait_until("all clients continue", has_progressed, pause_seconds=POLL_SECONDS)

    def _run(self, lane: int, stop: threading.Event) -> None:
        while not stop.wait(self._pause_seconds):
            began = time.monotonic()
            self._step(lane, self.counts[lane] + 1)
            self.longest[lane] = max(self.longest[lane], time.monotonic() - began)
            self.counts[lane] += 1


def in_parallel(function: Callable[[Any], Any], arguments: Any) -> list[Any]:
    with concurrent.futures.ThreadPoolExecutor(len(arguments)) as pool:
        return list(pool.map(function, arguments))
