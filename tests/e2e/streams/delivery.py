"""Evidence that a fault has happened during the delivery. It comes from the times of the records."""

import collections
import contextlib
import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from streams.publisher import Publisher
from support.grid import Grid

TOPICS = ["purchases", "sales"]
# Number of sales after which a surge has reached the agents.
SURGE_SALES = 10
# Reading a file is cheap, and a fault should follow the beginning of a surge closely.
POLL_SECONDS = 0.005
ATTEMPTS_MAX = 6


class Times:
    """The times of the records that `afdg topic read` has printed to a file, by customer."""

    def __init__(self, file: Path) -> None:
        self._file, self._bytes = file, 0
        self.of: dict[str, list[int]] = collections.defaultdict(list)
        self._count = 0

    def read(self) -> int:
        """Reads the new lines, and returns the number of all records."""
        with self._file.open("rb") as file:
            file.seek(self._bytes)
            *lines, _ = file.read().split(b"\n")
        for line in lines:
            record = json.loads(line)
            self.of[record["key"]].append(record["time_ms"])
            self._bytes += len(line) + 1
        self._count += len(lines)
        return self._count


class Delivery:
    """A purchase is in flight from its record's time to the time of its sale."""

    def __init__(self, grid: Grid, publisher: Publisher) -> None:
        self._grid, self._publisher = grid, publisher
        self._purchases, self._sales = (Times(grid.folder / f"{topic}.jsonl") for topic in TOPICS)

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        for topic in TOPICS:
            with (self._grid.folder / f"{topic}.jsonl").open("w") as file:
                command = self._grid.command("topic", "read", topic, "--follow", "-ojson")
                self._grid.spawn(f"read-{topic}", command, stdout=file)
        yield
        self._grid.kill(*(f"read-{topic}" for topic in TOPICS))

    def surge(self) -> int:
        """Returns the time in ms, as soon as many purchases are being delivered."""
        self._wait_for_sales(self._publisher.written)
        written = self._publisher.written
        self._publisher.surge()
        self._wait_for_sales(written + SURGE_SALES)
        return now_ms()

    def in_flight_at(self, time_ms: int) -> int:
        return sum(published < time_ms < sold for published, sold in self._flights())

    def delivered_between(self, first_ms: int, last_ms: int) -> int:
        return sum(first_ms < published and sold < last_ms for published, sold in self._flights())

    def _flights(self) -> list[tuple[int, int]]:
        self._wait_for_sales(self._publisher.written)
        self._purchases.read()
        # A customer's sales have the order of the purchases.
        pairs = (zip(times, self._sales.of[key], strict=False) for key, times in self._purchases.of.items())
        return [flight for flights in pairs for flight in flights]

    def _wait_for_sales(self, count: int) -> None:
        self._grid.wait(
            f"there are {count:,} sales", lambda: self._sales.read() >= count, pause_seconds=POLL_SECONDS
        )


def repeat_until_it_overlaps(attempt: Callable[[], str | None]) -> None:
    """An attempt returns its evidence, or `None` if it has missed the right moment."""
    name = attempt.__name__.replace("_", " ")
    for _ in range(ATTEMPTS_MAX):
        began = time.monotonic()
        evidence = attempt()
        print(f"{name}: {evidence or 'missed the moment'}: {time.monotonic() - began:.1f} s")
        if evidence:
            return
    raise AssertionError(f"{name}: {ATTEMPTS_MAX} attempts have missed the moment")


def now_ms() -> int:
    return time.time_ns() // 1_000_000
