"""Stock clients that follow a stream in the background."""

import abc
import itertools
import json
import threading
from typing import Any

import grpc
from google.protobuf.json_format import MessageToDict

from support.grid import Grid
from web.grid import SHOW, curl_command, tickets_pb2, tickets_pb2_grpc
from web.node_scripts import node_command
from web.show import Show

# A kind (`open`, `message`, `end` or `failure`) and its data.
Event = tuple[str, Any]
# Longer than any check.
STREAM_SECONDS_MAX = 900


class Watcher(abc.ABC):
    def __init__(self, grid: Grid, name: str) -> None:
        self.grid, self.name = grid, name

    @abc.abstractmethod
    def events(self) -> list[Event]: ...

    def all_of(self, kind: str) -> list[Any]:
        return [data for own, data in self.events() if own == kind]

    def wait_for(self, kind: str) -> Any:
        """Returns the data of the first event of this kind."""
        self.grid.wait(f"{self.name} has the event '{kind}'", lambda: self.all_of(kind))
        return self.all_of(kind)[0]

    def expect(self, messages: list[Any]) -> None:
        """Waits for exactly these messages: without a gap, a repetition or another order."""

        def has_all() -> bool:
            assert not self.all_of("failure"), f"{self.name} has failed: {self.all_of('failure')}"
            got = self.all_of("message")
            for number, (own, expected) in enumerate(zip(got, messages, strict=False)):
                assert own == expected, f"message {number} of {self.name} is {own}, not {expected}"
            assert len(got) <= len(messages), f"{self.name} also has {got[len(messages) :]}"
            return len(got) == len(messages)

        self.grid.wait(f"{self.name} has {len(messages)} messages", has_all)


class Curl(Watcher):
    """Reads server-sent events. It never connects again."""

    def __init__(self, grid: Grid, name: str, path: str, *options: str, extension: str = "extension"):
        super().__init__(grid, name)
        own = ["--no-buffer", "--fail-with-body", "--max-time", str(STREAM_SECONDS_MAX)]
        grid.spawn(name, curl_command(grid, path, *own, *options, extension=extension))

    def events(self) -> list[Event]:
        return parse_events(self.grid.log(self.name))


class Node(Watcher):
    """Runs node/follow.mjs, which describes the arguments."""

    def __init__(self, grid: Grid, name: str, *arguments: str) -> None:
        super().__init__(grid, name)
        grid.spawn(name, node_command(grid, "follow.mjs", *arguments))

    def events(self) -> list[Event]:
        return [tuple(json.loads(line)) for line in self.grid.log(self.name).split("\n")[:-1]]


class Grpcio(Watcher):
    """After UNAVAILABLE, opens the stream again at its last cursor. Ends when its channel is closed."""

    def __init__(self, grid: Grid, channel: grpc.Channel, show: Show, cursor: str = "") -> None:
        super().__init__(grid, "grpcio")
        self._events: list[Event] = []
        request = tickets_pb2.WatchRequest(show=show.key, cursor=cursor)
        threading.Thread(
            target=self._follow, args=[tickets_pb2_grpc.ShowStub(channel), request], daemon=True
        ).start()

    def events(self) -> list[Event]:
        return list(self._events)

    def _follow(self, stub: Any, request: Any) -> None:
        while True:
            stream = stub.Watch(request, wait_for_ready=True)
            try:
                stream.initial_metadata()
                self._events.append(("open", None))
                for change in stream:
                    self._events.append(("message", MessageToDict(change)))
                    request.cursor = change.cursor
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.UNAVAILABLE:
                    continue
                self._events.append(("failure", {"code": error.code().name.lower()}))
            else:
                self._events.append(("end", None))
            return


def path_of(show: Show) -> str:
    return f"/{SHOW}/Watch?show={show.key}"


def parse_events(text: str) -> list[Event]:
    """Returns the complete server-sent events. The first `retry` counts as the opening."""
    events: list[Event] = []
    for block in text.split("\n\n")[:-1]:
        fields = {name: value for name, _, value in (line.partition(": ") for line in block.splitlines())}
        if "data" in fields:
            events.append((fields.get("event", "message"), json.loads(fields["data"])))
        elif "retry" in fields and not events:
            events.append(("open", None))
    return events


def take(stream: Any, count: int) -> list[Any]:
    return [MessageToDict(change) for change in itertools.islice(stream, count)]
