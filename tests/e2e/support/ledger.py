"""The purchases, and the totals that they must give."""

import collections
import json
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from streams.grid import CUSTOMER, MONTH, SHIPPING, SPENDING, RetailGrid
from support import cdnow

MADE_UP = ["--customers=600", "--purchases=1200"]
# Figures of the file that were computed without AFDG: customers, purchases and cents.
CDNOW_SUMS = (23_544, 69_659, 250_031_563)
CDNOW_CUSTOMERS = {
    "7592": (201, 1_399_093),
    "14048": (217, 897_633),
    "7983": (149, 697_307),
    "19339": (56, 655_270),
}
# Number of the best customers that a search must find.
SEARCHED = 100

# The number of purchases and their cents, by key.
Totals = dict[str, tuple[int, int]]


class Purchase(NamedTuple):
    customer: str
    date: str
    cents: int

    @classmethod
    def of(cls, value: Any) -> "Purchase":
        """Also reads protobuf's JSON, which has the cents as text."""
        return cls(value["customer"], value["date"], int(value.get("cents", 0)))

    def line(self) -> str:
        return f"{self.customer}\t{json.dumps(self._asdict())}"


class Ledger:
    """`lines` are the input of `afdg topic publish`."""

    def __init__(self, lines: list[str]) -> None:
        self.lines = lines
        self.purchases = [Purchase.of(json.loads(line.partition("\t")[2])) for line in lines]
        self.totals = add_up((one.customer, 1, one.cents) for one in self.purchases)
        self.sums = (len(self.totals), len(self.purchases), sum(one.cents for one in self.purchases))

    @classmethod
    def load(cls, afdg: Path, full: bool) -> "Ledger":
        """Returns the purchases of CDNOW if `full` is set, and otherwise made-up ones."""
        source = ["--file", str(cdnow.file())] if full else MADE_UP
        ledger = cls(subprocess.check_output([afdg, "demo", "--print", *source], text=True).splitlines())
        if full:
            assert ledger.sums == CDNOW_SUMS, ledger.sums
            assert CDNOW_CUSTOMERS.items() <= ledger.totals.items()
        return ledger

    def __str__(self) -> str:
        customers, count, cents = self.sums
        return f"{count:,} purchases, {customers:,} agents, {cents // 100:,}.{cents % 100:02} in all"

    def without(self, published: Iterable[Purchase]) -> list[str]:
        """Returns the lines after the given purchases, which must be the first ones of their customers."""
        unmatched, rest = by_customer(published), []
        for line, purchase in zip(self.lines, self.purchases, strict=True):
            if earlier := unmatched[purchase.customer]:
                assert earlier.pop(0) == purchase, f"customer {purchase.customer} has other purchases"
            else:
                rest.append(line)
        assert not any(unmatched.values()), "there are unknown purchases"
        return rest

    def check(self, grid: RetailGrid) -> None:
        """Waits for the end of the delivery, and compares the agents, the events and the index."""
        # Waiting for the right totals could miss a repeated record.
        grid.wait_for_records("purchases", len(self.purchases))
        grid.wait_until_idle("--type", CUSTOMER)
        for topic in ["sales", "sales_by_month"]:
            grid.wait_for_records(topic, len(self.purchases))
        grid.wait_until_idle()

        # No customer has an address, so all sales wait in SHIPPING.
        for agent_type, entity in [(SPENDING, "total"), (CUSTOMER, "state"), (SHIPPING, "waiting")]:
            assert_equal(agent_type, totals_of(grid.values(agent_type, entity)), self.totals)
        parts = totals_of(grid.values(MONTH, "total"))
        months = add_up((part.partition("/")[0], *total) for part, total in parts.items())
        assert_equal(MONTH, months, add_up((one.date[:7], 1, one.cents) for one in self.purchases))
        sales = [Purchase.of(record["value"]) for record in grid.lines("topic", "read", "sales")]
        assert_equal("the order of the sales", by_customer(sales), by_customer(self.purchases))
        self._check_search(grid)
        assert grid.lines("dead-letter", "list") == []

    def _check_search(self, grid: RetailGrid) -> None:
        cents_min = min(sorted(cents for _, cents in self.totals.values())[-SEARCHED:])
        expected = [f"{SPENDING}/{key}" for key, (_, cents) in self.totals.items() if cents >= cents_min]
        grid.lines("index", "list", until=lambda indexes: [one["state"] for one in indexes] == ["ready"])
        condition = f"--where=total.cents >= {cents_min}"
        found = grid.execute("agent", "list", "--type", SPENDING, "--limit=0", condition)
        assert found.returncode == 0 and "checked, with an index" in found.stderr, found
        assert sorted(found.stdout.split()) == sorted(expected), found


def add_up(rows: Iterable[tuple[str, int, int]]) -> Totals:
    totals: Totals = {}
    for key, count, cents in rows:
        count_before, cents_before = totals.get(key, (0, 0))
        totals[key] = count_before + count, cents_before + cents
    return totals


def totals_of(values: dict[str, Any]) -> Totals:
    return {key: (value["count"], value["cents"]) for key, value in values.items()}


def by_customer(purchases: Iterable[Purchase]) -> dict[str, list[Purchase]]:
    found = collections.defaultdict(list)
    for purchase in purchases:
        found[purchase.customer].append(purchase)
    return found


def assert_equal(what: str, found: dict[str, Any], expected: dict[str, Any]) -> None:
    pairs = {key: (found.get(key), expected.get(key)) for key in found.keys() | expected.keys()}
    wrong = [(key, *pair) for key, pair in pairs.items() if pair[0] != pair[1]]
    assert not wrong, f"{what}: {len(wrong):,} keys are wrong; key, found and expected: {wrong[:5]}"
