"""Clients that don't read delay no other, and miss nothing once they read."""

import contextlib
import http.client
import json
from pathlib import Path

import pytest

from support.grid import REASON, Grid
from support.waiting import SECONDS_MAX
from web.grid import SHOW, create_grid, open_channel, running, tickets_pb2, tickets_pb2_grpc
from web.show import CursorOf, Show
from web.watchers import Curl, Grpcio, parse_events, path_of, take

# The old changes exceed the buffers of both connections. After a multiple of 120, `Show` expects free seats.
OLD_CHANGES = 720
STATE_BYTES = 48 * 1_024
NEW_CHANGES = 50


@pytest.mark.release
def test_slow_clients_delay_no_other_and_miss_nothing(afdg: Path) -> None:
    with running(create_grid(afdg)) as grid:
        check(grid)


def check(grid: Grid) -> None:
    show = import_show(grid)
    before, last = messages_pushed(grid), str(OLD_CHANGES - 1)
    connection = http.client.HTTPConnection(grid.http["extension"], timeout=SECONDS_MAX)
    with open_channel(grid) as channel, contextlib.closing(connection):
        connection.request("GET", path_of(show))
        slow_events = connection.getresponse()
        assert slow_events.status == 200
        slow_stream = tickets_pb2_grpc.ShowStub(channel).Watch(tickets_pb2.WatchRequest(show=show.key))
        slow_stream.initial_metadata()

        # The second of these shares its connection with a slow stream.
        others = [Curl(grid, "curl", f"{path_of(show)}&cursor={last}"), Grpcio(grid, channel, show, last)]
        for _ in range(NEW_CHANGES):
            show.change()
            for watcher in others:
                watcher.expect(show.changes[OLD_CHANGES:])
        buffered = messages_pushed(grid) - before - len(others) * NEW_CHANGES
        assert buffered < OLD_CHANGES, (
            f"the slow clients were sent {buffered} messages, and may not be stalled"
        )

        assert take(slow_stream, len(show.changes)) == show.changes, "the slow gRPC stream differs"
        got = []
        while len(got) < len(show.changes):
            block = "".join(iter(lambda: read_line(slow_events), "\n"))
            got += [data for kind, data in parse_events(f"{block}\n") if kind == "message"]
        assert got == show.changes, "the slow events differ"


def import_show(grid: Grid) -> Show:
    """Returns a show with large old changes. All its seats are free."""
    show, state, file = Show(grid, "slow"), "x" * STATE_BYTES, grid.folder / "show.jsonl"
    items = OLD_CHANGES * [{"number": 1, "state": state, "booking": ""}]
    file.write_text(json.dumps({"agent": f"{SHOW}/{show.key}", "entities": {"changes": items}}) + "\n")
    grid.output("agent", "import", file, "--line-mib-max=64", REASON)
    show.changes = [{"seat": 1, "state": state, "cursor": CursorOf(number)} for number in range(OLD_CHANGES)]
    return show


def messages_pushed(grid: Grid) -> int:
    return int(grid.metrics("extension")["afdg_extension_stream_messages_total"])


def read_line(response: http.client.HTTPResponse) -> str:
    line = response.readline().decode()
    assert line, "the slow client's stream has ended"
    return line
