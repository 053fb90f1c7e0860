"""A local grid that hosts examples/tickets, with an HTTP port and a console."""

import json
from pathlib import Path

from support.grid import SERVERS, Grid
from support.waiting import wait_until
from web.grid import url_of

SHOW = "tickets.v1.Show/hamlet"
BOOKING = "tickets.v1.Booking"
# The page never uses it.
OTHER_EXTENSION = "extension-2"


def create_grid(afdg: Path, regions: int, page_url: str, provider_url: str) -> Grid:
    grid = Grid(
        afdg,
        [*SERVERS, OTHER_EXTENSION],
        tls=False,
        regions=regions,
        http_origins=[page_url],
        console=True,
        node_flags=["--example=tickets"],
    )
    variables = [f"TICKETS_PROVIDER_URL={provider_url}/charges", f"TICKETS_GRID_URL={url_of(grid)}"]
    for node in grid.nodes:
        grid.commands[node][:0] = ["env", *variables]
    return grid


def set_fail_points(grid: Grid, node: str, points: list[str]) -> None:
    """Takes effect at the node's next start."""
    env, *rest = (word for word in grid.commands[node] if not str(word).startswith("AFDG_FAIL_POINTS="))
    grid.commands[node] = [env, f"AFDG_FAIL_POINTS={','.join(points)}", *rest]


def leader_of(grid: Grid, agent: str) -> str:
    return str(grid.answer("agent", "describe", agent)["leader_name"])


def stored_changes(grid: Grid) -> list[tuple[int, str]]:
    """Returns the show's stored list, without using a stream."""
    exported = grid.repeat("agent", "export", "--type", SHOW.partition("/")[0])
    return [(seat["number"], seat["state"]) for seat in json.loads(exported)["entities"]["changes"]]


def check_nothing_is_left(grid: Grid) -> None:
    wait_until("all messages have ended", lambda: not grid.lines("message", "list"))
    for kind in ["dead-letter", "stuck-turn", "schedule"]:
        assert not (left := grid.lines(kind, "list")), left
    grid.check_logs()
