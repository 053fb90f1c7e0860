"""Node calls and follows streams with fetch, EventSource and @connectrpc/connect."""

from connect_cases.commands import run

from support.grid import SECONDS_MAX

from .grid import WebGrid


def check(grid: WebGrid) -> None:
    run(*grid.node("check.mjs", grid.url()), timeout=SECONDS_MAX)
