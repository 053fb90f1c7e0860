"""The totals of the purchases in `afdg sql`."""

import signal
from typing import Any

import psutil

from streams.grid import CUSTOMER, SPENDING, wait_for_records
from support.grid import REASON, Grid, json_lines
from support.ledger import Ledger, Totals, assert_equal, totals_of
from support.processes import is_alive

GROUPED = "select customer as key, count(*) as count, sum(cents) as cents from topics.{} group by 1"
QUERIES = [
    f'select key, total[-1].count as count, total[-1].cents as cents from agents."{SPENDING}"',
    f'select key, state[-1].count as count, state[-1].cents as cents from agents."{CUSTOMER}"',
    # One topic has JSON, and the other protobuf.
    GROUPED.format("purchases"),
    GROUPED.format("sales"),
]
TABLE = "totals"


def check(grid: Grid, ledger: Ledger) -> None:
    for query in QUERIES:
        assert_equal(query, ask(grid, query), ledger.totals)


def ask(grid: Grid, query: str) -> Totals:
    rows = json_lines(grid.output("sql", query, "-ojson"))
    totals = totals_of({row["key"]: row for row in rows})
    assert len(totals) == len(rows), f"{query}: a key is repeated"
    return totals


class FollowedTable:
    """`afdg sql --follow --into`, which keeps the totals in a compacted topic."""

    def __init__(self, grid: Grid) -> None:
        self._grid = grid
        grid.output("topic", "create", TABLE, "--compact", REASON)

    def start(self) -> None:
        self._grid.spawn(
            "follow", self._grid.command("sql", "--follow", "--into", TABLE, GROUPED.format("sales"))
        )

    def kill(self) -> None:
        """Kills the command after it has published a part of the totals."""
        wait_for_records(self._grid, TABLE, 1)
        children = psutil.Process(self._grid.running["follow"].pid).children(recursive=True)
        assert children, "DuckDB does not run"
        self._grid.kill("follow")
        self._grid.wait("DuckDB has ended", lambda: not any(map(is_alive, children)))
        # The next run must compare its result with the topic, and delete this row.
        self._grid.output("topic", "publish", TABLE, "--key=stray", '{"key":"stray","count":1,"cents":1}')

    def check_and_stop(self, ledger: Ledger) -> None:
        def is_complete(records: list[Any]) -> bool:
            newest = {record["key"]: record["value"] for record in records}
            return totals_of({key: value for key, value in newest.items() if value}) == ledger.totals

        self._grid.lines("topic", "read", TABLE, until=is_complete)
        self._grid.running["follow"].send_signal(signal.SIGINT)
        self._grid.finish("follow")
        assert_equal(TABLE, ask(self._grid, f"select key, count, cents from topics.{TABLE}"), ledger.totals)
