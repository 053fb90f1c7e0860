"""Purchases go through topics into projections, during crashes, shifts, a backup and a rebuild."""

from pathlib import Path

import pytest

from streams import queries
from streams.delivery import Delivery, repeat_until_it_overlaps
from streams.faults import Faults
from streams.grid import CUSTOMER, SPENDING, import_agent, publish, running_grid, subscription
from streams.publisher import Publisher
from streams.totals import check_ledger
from support import forms
from support.agents import last_items
from support.grid import REASON, SERVERS, Grid
from support.ledger import Ledger, Purchase
from support.waiting import timed

# Repeats of each fault in the full form.
FULL_ROUNDS = 3
REBUILD = ["subscription", "rebuild", SPENDING, "--yes", REASON]
RESTORED_SERVERS, RESTORED_REGIONS = [*SERVERS, "node-4"], 5


@pytest.mark.usefixtures("duckdb")
@forms.short_in_release
def test_the_totals_are_exact_after_faults_a_rebuild_and_a_restore(afdg: Path, full: bool) -> None:
    ledger = Ledger.load(afdg, full)
    with running_grid(afdg) as grid:
        check(grid, ledger, full)
    print(ledger)


def check(grid: Grid, ledger: Ledger, full: bool) -> None:
    backups = grid.folder / "backups"
    publisher, table = Publisher(grid, ledger.lines), queries.FollowedTable(grid)
    delivery = Delivery(grid, publisher)
    faults, operator = Faults(grid, delivery), Operator(grid, delivery, backups)
    table.start()
    with publisher.running(), delivery.watched():
        if full:
            repeat_until_it_overlaps(faults.add_a_node)
        for _ in range(FULL_ROUNDS if full else 1):
            repeat_until_it_overlaps(faults.kill_a_leader)
            repeat_until_it_overlaps(faults.split_and_kill_during_the_merge)
        repeat_until_it_overlaps(operator.back_up)
        # A rebuild would repair what the faults have done to the projection.
        with publisher.paused() as count, timed("the totals after the faults"):
            check_ledger(grid, Ledger(ledger.lines[:count]))
        delivery.surge()
        table.kill()
        repeat_until_it_overlaps(operator.interrupt_a_rebuild)
        table.start()
        with timed("the repeated rebuild"):
            operator.repeat_the_rebuild()
    with timed("the totals after the rebuild"):
        check_ledger(grid, ledger)
    with timed("the totals in SQL"):
        queries.check(grid, ledger)
        table.check_and_stop(ledger)
    with timed("the restore, and its totals"):
        check_restore(grid, backups, ledger)


class Operator:
    def __init__(self, grid: Grid, delivery: Delivery, backups: Path) -> None:
        self._grid, self._delivery, self._backups = grid, delivery, backups

    def back_up(self) -> str | None:
        self._delivery.surge()
        self._grid.output("backup", "create", self._backups)
        sold, added = (
            sum(
                value["count"]
                for value in last_items(self._grid, *entity, "--location", self._backups).values()
            )
            for entity in [(CUSTOMER, "state"), (SPENDING, "total")]
        )
        return f"{sold - added:,} sales on their way to the projection" if added < sold else None

    def interrupt_a_rebuild(self) -> str | None:
        """Kills the command after it has deleted the first agents."""
        grid = self._grid
        listing = ["agent", "list", "--type", SPENDING]
        grid.wait("the projection has agents", lambda: SPENDING in grid.output(*listing))
        first = grid.output(*listing).split()[0]
        command = grid.spawn("rebuild", grid.command(*REBUILD))
        grid.wait(
            "the deletion has begun",
            lambda: command.poll() == 0 or first not in grid.output(*listing).split(),
            pause_seconds=0,
        )
        grid.kill("rebuild")
        if subscription(grid, SPENDING)["state"] != "rebuilding":
            return None
        return f"{len(grid.output(*listing, '--limit=0').split()):,} agents are left"

    def repeat_the_rebuild(self) -> None:
        # Only a complete rebuild removes this agent.
        import_agent(self._grid, f"{SPENDING}/stray", total=[{"count": 1, "cents": 1}])
        self._delivery.surge()
        self._grid.spawn("rebuild", self._grid.command(*REBUILD))
        self._grid.finish("rebuild")


def check_restore(old: Grid, backups: Path, ledger: Ledger) -> None:
    """The new cluster continues the delivery. It then gets the purchases that came after the backup."""
    assert old.answer("status")["regions"] != RESTORED_REGIONS
    with running_grid(old.afdg, RESTORED_SERVERS, RESTORED_REGIONS) as new:
        # The restore must replace the topics and subscriptions that the new nodes have created.
        new.output("restore", backups, REASON)
        restored = [Purchase.of(record["value"]) for record in new.lines("topic", "read", "purchases")]
        assert 0 < len(restored) < len(ledger.purchases), f"the backup has {len(restored):,} purchases"
        publish(new, ledger.without(restored))
        check_ledger(new, ledger)
