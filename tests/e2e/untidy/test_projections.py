"""Subscriptions of the types in programs/projections.py."""

import json
from decimal import Decimal

from support.grid import REASON
from untidy.topics import HASTY, ask, create, produce, rows, wait_for_delivery, wait_for_rows

WALLET, MIRROR = "untidy.v1.Wallet", "untidy.v1.Mirror"
MIRRORED = f'select key, value[-1] from agents."{MIRROR}" order by 1'


def test_a_required_field_is_never_made_up_and_a_subscriber_changes_no_answer(grid):
    create(grid, name="payments")
    produce(grid, "payments", [("ann", one) for one in ['{"cents":30}', '{"cents":null}', "{}"]])
    produce(grid, "payments", [("bob", one) for one in ['{"Cents":5}', '{"cents":0}']])
    wait_for_delivery(grid, WALLET, "payments")
    letters = grid.lines("dead-letter", "list", "--type", WALLET)
    assert len(letters) == 3 and all("cents" in json.dumps(letter) for letter in letters)
    assert rows(grid, "select avg(cents), count(cents) from topics.payments where _key = 'ann'") == [(30, 1)]

    # Events are decoded although no method uses their class.
    wait_for_rows(grid, "select _key, cents from topics.paid order by 1", [("ann", 30), ("bob", 0)])
    query = f"select events[1].value.cents from agents.\"{WALLET}\" where key = 'ann'"
    assert rows(grid, query) == [(30,)]
    for command in [["topic", "read", "paid"], ["agent", "events", f"{WALLET}/ann"]]:
        assert '"cents":"30"' in grid.output(*command).replace(" ", ""), command


def test_a_decimal_takes_a_number_with_all_of_its_digits(grid):
    create(grid, name="prices")
    amounts = ["12.50", '"0.10"', "7", "12345678901234567.89"]
    produce(grid, "prices", [("cy", f'{{"amount":{amount}}}') for amount in amounts])
    wait_for_delivery(grid, WALLET, "prices")
    expected = [Decimal(amount.strip('"')) for amount in amounts]
    assert rows(grid, f"select prices from agents.\"{WALLET}\" where key = 'cy'") == [(expected,)]


def stored(grid, topic):
    """Returns the keys and values that compaction has left."""
    return [(one["key"], one.get("value")) for one in grid.lines("topic", "read", topic)]


def test_a_mirror_of_a_compacted_topic_stays_right_or_refuses(grid):
    create(grid, *HASTY, name="table", partitions=2)
    check_pause_over_a_tombstone(grid)
    check_pause_over_a_new_topic(grid)
    check_more_partitions(grid)


def check_pause_over_a_tombstone(grid):
    def write(*records):
        produce(grid, "table", [{"key": key, "value": value, "partition": 0} for key, value in records])

    write(("early", "x"), ("late", "x"), ("early", None))
    wait_for_rows(grid, MIRRORED, [("late", "x")])
    grid.output("subscription", "pause", MIRROR, REASON)
    write(("late", None), ("last", "x"))
    grid.wait(
        "the delivered tombstone is gone", lambda: stored(grid, "table") == [("late", None), ("last", "x")]
    )
    wait_until_tombstones_have_expired(grid)
    grid.output("subscription", "resume", MIRROR, REASON)
    wait_for_rows(grid, MIRRORED, [("last", "x")])
    grid.wait("the other tombstone is gone", lambda: stored(grid, "table") == [("last", "x")])


def wait_until_tombstones_have_expired(grid):
    """Waits until another topic has lost a later tombstone."""
    other = create(grid, *HASTY)
    produce(grid, other, [("gone", None), ("last", "x")])
    grid.wait("a tombstone expires", lambda: stored(grid, other) == [("last", "x")])


def check_pause_over_a_new_topic(grid):
    produce(grid, "table", [{"key": "last", "value": None, "partition": 0}])
    wait_for_delivery(grid, MIRROR, "table")
    grid.output("subscription", "pause", MIRROR, REASON)
    grid.output("topic", "delete", "table", REASON)
    create(grid, *HASTY, name="table", partitions=2)
    produce(grid, "table", [(f"k{number}", "old") for number in range(40)])
    [found] = grid.lines(
        "subscription", "list", "--type", MIRROR, until=lambda all_: all_[0].get("lag") == 40
    )
    assert found["state"] == "paused"
    grid.output("subscription", "resume", MIRROR, REASON)
    wait_for_delivery(grid, MIRROR, "table")


def check_more_partitions(grid):
    done = grid.execute("topic", "update", "table", "--partitions=5", REASON)
    assert done.returncode == 0 and "rebuild may be refused" in " ".join(done.stderr.split())
    changes = [(f"k{number}", "new" if number < 20 else None) for number in range(40)]
    # A partition's last record is never removed.
    ends = [{"key": f"last{index}", "value": "new", "partition": index} for index in range(5)]
    produce(grid, "table", changes + ends, partitioner="murmur2")
    keys = sorted([key for key, value in changes if value] + [end["key"] for end in ends])
    wait_for_rows(grid, MIRRORED, [(key, "new") for key in keys])
    grid.fails("subscription", "rebuild", MIRROR, "--yes", REASON, saying="--accept-reordering")
    assert rows(grid, MIRRORED) == [(key, "new") for key in keys]
    assert "has got more partitions" in grid.execute("subscription", "describe", MIRROR).stderr

    def has_only_needed_tombstones():
        left = stored(grid, "table")
        deleted = {key for key, value in left if value is None}
        return all((key, "old") in left for key in deleted) and len(deleted) < 20

    grid.wait("the tombstones that hide nothing are gone", has_only_needed_tombstones)
    wait_until_tombstones_have_expired(grid)
    assert ask(grid, "select _key, _value from topics.table order by 1")[0] == [(key, "new") for key in keys]
