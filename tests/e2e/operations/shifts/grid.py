"""A grid with default settings, accounts and a topic."""

from collections.abc import Sequence
from pathlib import Path

from support.agents import import_accounts
from support.grid import REASON, Grid

TOPIC = "events"


def create_grid(
    afdg: Path, servers: list[str], spare: Sequence[str] = (), regions: int | None = None
) -> Grid:
    return Grid(afdg, servers, spare=spare, tls=False, regions=regions, kafka=True)


def fill(grid: Grid, agents: int) -> None:
    assert agents >= 100, "the clients need at least 100 accounts"
    grid.wait_for_newest_format()
    grid.output("topic", "create", TOPIC, REASON)
    import_accounts(grid, agents)
