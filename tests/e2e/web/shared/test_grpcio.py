"""Python's generated stubs follow a stream, and resume it at a cursor."""

import itertools
from typing import Any

import grpc
from google.protobuf.json_format import MessageToDict
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from support.grid import SECONDS_MAX

from .grid import WebGrid
from .show import Show


def check(grid: WebGrid) -> None:
    show = Show(grid, "grpcio")
    with grid.channel() as channel:

        def watch(cursor: str = "", timeout: float = SECONDS_MAX, **options: Any) -> Any:
            request = grid.messages.WatchRequest(show=show.key, cursor=cursor)
            return grid.shows(channel).Watch(request, timeout=timeout, **options)

        live = watch()
        # The headers arrive although there is no message yet.
        live.initial_metadata()
        show.change(2)
        first = take(live, 2)
        live.cancel()
        show.change(2)
        resumed = watch(first[-1]["cursor"])
        show.change()
        assert first + take(resumed, 3) == show.changes
        by_header = watch("0", metadata=[("afdg-cursor", "3")])
        assert take(by_header, 1) == show.changes[4:]

        assert error_of(watch("4", timeout=0.3)).code() == grpc.StatusCode.DEADLINE_EXCEEDED
        beyond, info = error_of(watch("9")), error_details_pb2.ErrorInfo()
        assert any(detail.Unpack(info) for detail in rpc_status.from_call(beyond).details)
        assert (beyond.code(), info.reason) == (grpc.StatusCode.OUT_OF_RANGE, "CURSOR_OUT_OF_RANGE")


def take(stream: Any, count: int) -> list[Any]:
    return [MessageToDict(change) for change in itertools.islice(stream, count)]


def error_of(stream: Any) -> Any:
    try:
        got = take(stream, 1)
    except grpc.RpcError as error:
        return error
    raise AssertionError(f"the stream has returned {got}; expected an error")
