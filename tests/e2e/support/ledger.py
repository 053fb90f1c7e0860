"""The purchases, and the totals that they must give."""

import collections
import json
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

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
