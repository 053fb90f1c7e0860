"""The commands, results and code of the guide to the retail example."""

import csv
import os
import random
import re
from collections import Counter
from decimal import Decimal

import pytest

from support import cdnow, manual, tools
from support.waiting import wait_until

GUIDE = "docs/guides/shop.md"
START_GRID = "afdg dev --example retail"
WAIT_SECONDS_MAX = 90
# The guide shows this customer, and searches for those who have spent more than this.
CUSTOMER, SEARCHED_CENTS = "7592", 800_000
# The results that the guide's comments state.
CDNOW_FIGURES = {
    "rows": 69_659,
    "customers": 23_544,
    "cents": 250_031_563,
    "own_rows": 201,
    "own_cents": 1_399_093,
    "january_rows": 8_928,
    "january_cents": 29_906_017,
    "found": 2,
}
# For each comment, the pattern of its command's output. Both are templates for the figures.
CLAIMS = {
    "": "",
    "{rows:,} records": "published {rows:,} records",
    "repeat until LAG and PENDING are 0": r"(?s)(running +0 +0\n.*){{5}}",
    "{own_rows} events": r"\A +INDEX .*\n(.* retail.v1.Sale .*\n){{{own_rows}}}\Z",
    "AMOUNT_NEGATIVE": r"Buy +3 +AMOUNT_NEGATIVE",
    "deleted {customers:,} agents": r"deleted [1-9]\d* agents",
    "{own_rows} sales, {own_cents} cents": r'"count": ?"{own_rows}",\s*"cents": ?"{own_cents}"',
    "{found} found with an index": r"\A(retail.v1.Spending/\d+\n){{{found}}}\d+ checked, with an index",
    "ready": "is ready",
    "the waiting sales go to Oslo": '"city": ?"Oslo"',
    "the city is Lima": r'city\n +0: "Lima"',
    "in January, {january_rows} sales, {january_cents} cents": (
        r'"count": ?"{january_rows}",\s*"cents": ?"{january_cents}"'
    ),
    "{customers}, {cents}": r"\b{customers} +{cents}\b",
    "2017-01, {january_rows}, {january_cents}": r"2017-01 +{january_rows} +{january_cents}\b",
    "Oslo, {own_cents}": r"Oslo +{own_cents}\b",
    "Lima, {own_cents}": r"Lima +{own_cents}\b",
}
# The other commands only read, so they are repeated until the subscribers have caught up.
CHANGES = re.compile(r"afdg (topic publish|topic create|subscription rebuild|index create) ")


def make_up(file):
    generator = random.Random(1)
    customers = [CUSTOMER] * 200 + [generator.randrange(400) for _ in range(1_800)]
    lines = ["ID,Date,Amount"]
    # The dates have no order, so most records are late for their window.
    for customer in customers:
        date = f"2017{generator.randint(1, 12):02}{generator.randint(1, 28):02}"
        lines.append(f"{customer},{date},{Decimal(generator.randrange(10_000)) / 100}")
    file.write_text("\n".join(lines))


def figures_of(file):
    rows = list(csv.DictReader(file.read_text().splitlines()))
    sales = [(row["ID"], row["Date"], int(100 * Decimal(row["Amount"]))) for row in rows]
    totals = Counter()
    for customer, _, cents in sales:
        totals[customer] += cents
    january = [cents for _, date, cents in sales if date.startswith("201701")]
    return {
        "rows": len(sales),
        "customers": len(totals),
        "cents": totals.total(),
        "own_rows": sum(customer == CUSTOMER for customer, _, _ in sales),
        "own_cents": totals[CUSTOMER],
        "january_rows": len(january),
        "january_cents": sum(january),
        "found": sum(cents > SEARCHED_CENTS for cents in totals.values()),
    }


def check_output(terminal, command, pattern):
    def holds():
        exit_code, output = terminal.run(command)
        return exit_code == 0 and re.search(pattern, output)

    if CHANGES.search(command):
        assert holds(), f"{command}: expected {pattern}"
    else:
        wait_until(f"{command}: {pattern}", holds, WAIT_SECONDS_MAX)


def test_the_commands_give_exact_answers(afdg, scratch, monkeypatch):
    monkeypatch.setenv("PATH", f"{scratch}/target/debug:{tools.duckdb().parent}:{os.environ['PATH']}")
    make_up(scratch / "cdnow.csv")
    figures = figures_of(scratch / "cdnow.csv")
    patterns = {text.format(**CDNOW_FIGURES): pattern.format(**figures) for text, pattern in CLAIMS.items()}
    start, *commands = manual.commands(GUIDE)
    assert start.text == START_GRID
    assert {command.comment for command in commands} == set(patterns)

    terminal = manual.Terminal(afdg, scratch)
    terminal.start_grid(*START_GRID.split()[2:])
    for command in commands:
        if "--follow" in command.text:
            # The fixture `scratch` ends it. The next command checks its result.
            terminal.run(f"{command.text} > follow.log 2>&1 &")
        else:
            check_output(terminal, command.text, patterns[command.comment])


def test_the_stated_results_are_those_of_the_cdnow_data():
    assert figures_of(cdnow.file()) == CDNOW_FIGURES


@pytest.mark.parametrize(("language", "files"), [("rust", "src/*.rs"), ("proto", "proto/retail/v1/*.proto")])
def test_the_code_is_from_the_example(language, files):
    source = "".join(file.read_text() for file in (tools.ROOT / "examples/retail").glob(files))
    excerpts = manual.blocks(GUIDE, language)
    assert excerpts
    for excerpt in excerpts:
        assert " ".join(excerpt.split()) in " ".join(source.split()), excerpt
