"""Changes the seats of a show, and knows what its watchers must get."""

import dataclasses
import re
from typing import Any

import grpc

from support.grid import Grid
from support.waiting import wait_until
from web.grid import POLL_SECONDS, open_channel, tickets_pb2, tickets_pb2_grpc

SEATS = 60
CALL_SECONDS = 5
# With an idempotency key, a call can be repeated after these errors.
TRANSIENT = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNKNOWN}


@dataclasses.dataclass(eq=False)
class CursorOf:
    """Equals the cursor of a list's item, whatever the list's generation is."""

    index: int

    def __eq__(self, cursor: object) -> bool:
        return re.fullmatch(rf"{self.index}\.list-[0-9a-f]+", str(cursor)) is not None


class Show:
    def __init__(self, grid: Grid, key: str) -> None:
        self.key = key
        # The acknowledged changes, as JSON.
        self.changes: list[dict[str, Any]] = []
        self._stub = tickets_pb2_grpc.ShowStub(open_channel(grid))

    def change(self, count: int = 1) -> None:
        """Holds all seats in turn, then releases them, and so on."""
        for _ in range(count):
            number = len(self.changes)
            seat, holds = number % SEATS + 1, number // SEATS % 2 == 0
            self._call(self._stub.Hold if holds else self._stub.Release, seat, f"change-{number}")
            state = "held" if holds else "free"
            self.changes.append({"seat": seat, "state": state, "cursor": CursorOf(number)})

    def _call(self, method: Any, seat: int, idempotency_key: str) -> None:
        request = tickets_pb2.SeatRequest(show=self.key, seat=seat, booking="own")

        def succeeds() -> bool:
            try:
                method(request, timeout=CALL_SECONDS, metadata=[("afdg-idempotency-key", idempotency_key)])
            except grpc.RpcError as error:
                if error.code() not in TRANSIENT:
                    raise
                return False
            return True

        wait_until(f"{idempotency_key} is acknowledged", succeeds, pause_seconds=POLL_SECONDS)
