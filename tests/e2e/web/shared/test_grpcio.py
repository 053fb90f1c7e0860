"""Python's generated stubs follow a stream, and resume it at a cursor."""

from typing import Any

import grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from support.grid import Grid
from support.waiting import SECONDS_MAX
from web.grid import open_channel, tickets_pb2, tickets_pb2_grpc
from web.show import Show
from web.watchers import take


def test_stubs_follow_a_stream_and_resume_it(grid: Grid) -> None:
    show = Show(grid, "grpcio")
    with open_channel(grid) as channel:

        def watch(cursor: str = "", timeout: float = SECONDS_MAX, **options: Any) -> Any:
            request = tickets_pb2.WatchRequest(show=show.key, cursor=cursor)
            return tickets_pb2_grpc.ShowStub(channel).Watch(request, timeout=timeout, **options)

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


def error_of(stream: Any) -> Any:
    try:
        got = take(stream, 1)
    except grpc.RpcError as error:
        return error
    raise AssertionError(f"the stream has returned {got}; expected an error")
