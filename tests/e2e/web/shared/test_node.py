"""Node calls and follows streams with fetch, EventSource and @connectrpc/connect."""

from connect_cases.commands import run

from support.grid import Grid
from support.waiting import SECONDS_MAX
from web.grid import url_of
from web.node_scripts import node_command


def test_node_calls_and_follows_streams(grid: Grid) -> None:
    run(*node_command(grid, "check.mjs", url_of(grid)), timeout=SECONDS_MAX)
