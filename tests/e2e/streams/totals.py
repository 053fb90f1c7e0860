"""Compares the projections of examples/retail with the purchases."""

from streams.grid import CUSTOMER, MONTH, SHIPPING, SPENDING, wait_for_records, wait_until_idle
from support.agents import last_items
from support.grid import Grid
from support.ledger import Ledger, Purchase, add_up, assert_equal, by_customer, totals_of

# Number of the best customers that a search must find.
SEARCHED = 100


def check_ledger(grid: Grid, ledger: Ledger) -> None:
    """Waits for the end of the delivery, and compares the agents, the events and the index."""
    # Waiting for the right totals could miss a repeated record.
    wait_for_records(grid, "purchases", len(ledger.purchases))
    wait_until_idle(grid, "--type", CUSTOMER)
    for topic in ["sales", "sales_by_month"]:
        wait_for_records(grid, topic, len(ledger.purchases))
    wait_until_idle(grid)

    # No customer has an address, so all sales wait in SHIPPING.
    for agent_type, entity in [(SPENDING, "total"), (CUSTOMER, "state"), (SHIPPING, "waiting")]:
        assert_equal(agent_type, totals_of(last_items(grid, agent_type, entity)), ledger.totals)
    parts = totals_of(last_items(grid, MONTH, "total"))
    months = add_up((part.partition("/")[0], *total) for part, total in parts.items())
    assert_equal(MONTH, months, add_up((one.date[:7], 1, one.cents) for one in ledger.purchases))
    sales = [Purchase.of(record["value"]) for record in grid.lines("topic", "read", "sales")]
    assert_equal("the order of the sales", by_customer(sales), by_customer(ledger.purchases))
    _check_search(grid, ledger)
    assert grid.lines("dead-letter", "list") == []


def _check_search(grid: Grid, ledger: Ledger) -> None:
    cents_min = min(sorted(cents for _, cents in ledger.totals.values())[-SEARCHED:])
    expected = [f"{SPENDING}/{key}" for key, (_, cents) in ledger.totals.items() if cents >= cents_min]
    grid.lines("index", "list", until=lambda indexes: [one["state"] for one in indexes] == ["ready"])
    condition = f"--where=total.cents >= {cents_min}"
    found = grid.execute("agent", "list", "--type", SPENDING, "--limit=0", condition)
    assert found.returncode == 0 and "checked, with an index" in found.stderr, found
    assert sorted(found.stdout.split()) == sorted(expected), found
