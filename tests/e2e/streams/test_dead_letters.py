"""Records that can't be decoded or handled become dead letters, and all other agents go on."""

import json
from pathlib import Path
from typing import Any

from streams.grid import CUSTOMER, SPENDING, import_agent, publish, running_grid, wait_until_idle
from support.agents import last_items
from support.grid import REASON, Grid
from support.ledger import Purchase, assert_equal, totals_of

DATE = "2017-01-31"
PREFIX = "letters-"
GARBLED, REFUSED, DAMAGED = (f"{PREFIX}{name}" for name in ["garbled", "refused", "damaged"])
NO_JSON = '{"cents": 12, <b>ü'
# The method, the reason and the attempts of each customer's dead letter, in the order of the records.
LETTERS = {
    GARBLED: ("$record", "REQUEST_MALFORMED", 1),
    REFUSED: ("Buy", "AMOUNT_NEGATIVE", 3),
    DAMAGED: ("Buy", "ITEM_UNREADABLE", 3),
}
PARTITION = 0


def test_bad_records_become_dead_letters_and_stop_no_other_agent(afdg: Path, full: bool) -> None:
    with running_grid(afdg) as grid:
        others = [f"{PREFIX}{number}" for number in range(20_000 if full else 30)]
        # An event-sourced agent can't use a state without events.
        import_agent(grid, f"{CUSTOMER}/{DAMAGED}", state=[{"count": 1, "cents": 1, "last_date": DATE}])
        first_offset = grid.answer("topic", "describe", "purchases")["partitions"][PARTITION]["end_offset"]
        bad = [f"{GARBLED}\t{NO_JSON}", Purchase(REFUSED, DATE, -1).line(), Purchase(DAMAGED, DATE, 7).line()]
        # These are behind the bad records in the same partition.
        expected = dict.fromkeys([GARBLED, REFUSED, *others], (1, 5))
        publish(
            grid, [*bad, *(Purchase(key, DATE, 5).line() for key in expected)], f"--partition={PARTITION}"
        )

        letters = wait_for_letters(grid, set(LETTERS))
        check_totals(grid, expected)
        check_only_its_agent_has_waited(grid, letters[REFUSED], others)
        for offset, key in enumerate(LETTERS, first_offset):
            check_letter(grid, letters[key], key, offset)
        if full:
            grid.kill(*grid.nodes)
            grid.start(*grid.nodes)
            assert wait_for_letters(grid, set(LETTERS)) == letters

        # Only this cause can be removed without another program. The other records must fail again.
        # A deletion would erase the agent's dead letter too.
        import_agent(grid, f"{CUSTOMER}/{DAMAGED}")
        assert grid.answer("dead-letter", "retry", "--type", CUSTOMER, REASON) == {"retried": len(LETTERS)}
        again = wait_for_letters(grid, {GARBLED, REFUSED})
        for key, letter in again.items():
            assert letter["died_ms"] > letters[key]["died_ms"], letter
            assert (letter["record"], letter["reason"]) == (letters[key]["record"], letters[key]["reason"]), (
                letter
            )
        names = [letter["name"] for letter in again.values()]
        assert grid.answer("dead-letter", "drop", *names, REASON) == {"dropped": len(names)}
        wait_for_letters(grid, set())
        check_totals(grid, expected | {DAMAGED: (1, 7)})
        print(f"{len(LETTERS)} dead letters among {len(others):,} other agents")


def wait_for_letters(grid: Grid, keys: set[str]) -> dict[str, Any]:
    """Returns the dead letters by their customers, which must be exactly these."""
    wait_until_idle(grid, "--type", CUSTOMER)
    letters = grid.lines("dead-letter", "list")
    assert sorted(letter["agent"] for letter in letters) == sorted(f"{CUSTOMER}/{key}" for key in keys), (
        letters
    )
    return {letter["agent"].partition("/")[2]: letter for letter in letters}


def check_totals(grid: Grid, expected: dict[str, tuple[int, int]]) -> None:
    grid.lines("topic", "read", "sales", until=lambda sales: expected.keys() <= {one["key"] for one in sales})
    wait_until_idle(grid)
    found = totals_of(last_items(grid, SPENDING, "total"))
    assert_equal(SPENDING, {key: total for key, total in found.items() if key.startswith(PREFIX)}, expected)


def check_only_its_agent_has_waited(grid: Grid, letter: Any, others: list[str]) -> None:
    sold_ms = {sale["key"]: sale["time_ms"] for sale in grid.lines("topic", "read", "sales")}
    first_ms = min(sold_ms[key] for key in others)
    assert first_ms < letter["died_ms"] <= sold_ms[REFUSED], (first_ms, letter, sold_ms[REFUSED])


def check_letter(grid: Grid, letter: Any, key: str, offset: int) -> None:
    assert (letter["method"], letter["reason"], letter["attempts"]) == LETTERS[key], letter
    assert letter["record"] == {"topic": "purchases", "partition": PARTITION, "offset": offset}, letter
    assert letter["sender"] == f"partition {PARTITION} of purchases", letter
    position = f"purchases, partition {PARTITION}, offset {offset}"
    [row] = [line for line in grid.output("dead-letter", "list").splitlines() if key in line]
    assert position in row and letter["reason"] in row, row

    shown = grid.output("dead-letter", "show", letter["name"])
    request = grid.answer("dead-letter", "show", letter["name"])["request"]
    assert position in shown, shown
    if key == GARBLED:
        assert "(undecodable)" in row and NO_JSON in shown and "JSON" in letter["error"], shown
        assert (request["key"], request["value"]) == (key, NO_JSON), request
    else:
        assert Purchase.of(request)[:2] == (key, DATE) and json.dumps(DATE) in shown, shown
