"""Queries with --follow."""

import json
import time

import pytest

from untidy.topics import create, filled, produce, wait_for_rows


def follow(grid, query, *options):
    """Starts a query, and returns the topic of its result."""
    result = create(grid, *([] if "--append" in options else ["--compact"]))
    group = [f"--group={result}"] if "--append" in options else []
    grid.spawn("follow", grid.command("sql", "--follow", f"--into={result}", *group, *options, query))
    return f"topics.{result}"


def wait_for_warning(grid, text):
    grid.wait(f"a warning with {text}", lambda: text in " ".join(grid.log("follow").split()))


def test_rows_leave_a_window_without_a_new_record(grid):
    topic = create(grid, "--retain=forever")
    window = f"select distinct _key as key from topics.{topic} where _time > now() - interval 6 seconds"
    result = follow(grid, window)
    later = int(1_000 * (time.time() + 3_600))
    produce(grid, topic, [{"key": "new", "value": "{}", "timestamp": later}])

    def has_shown_an_old_row():
        produce(grid, topic, [("old", "{}")])
        return '"old"' in grid.output("topic", "read", result.removeprefix("topics."), "-ojson")

    grid.wait("the result has had the old row", has_shown_an_old_row)
    wait_for_rows(grid, f"select _key from {result}", [("new",)])


def test_an_odd_record_neither_ends_a_table_nor_changes_its_keys(grid):
    topic = filled(grid, ['{"id":1,"v":1}', '{"id":3,"v":2}'], "--retain=forever")
    result = follow(grid, f"select id as key, sum(v) as total from topics.{topic} group by 1")
    totals = f"select _key, total from {result} order by 1"
    wait_for_rows(grid, totals, [("1", 1), ("3", 2)])
    produce(grid, topic, ['{"id":3.0,"v":"5"}'])
    wait_for_rows(grid, totals, [("1", 1), ("3", 7)])
    produce(grid, topic, ['{"id":1,"v":"many"}', '{"id":2.5,"v":4}', '{"v":8}'])
    wait_for_rows(grid, totals, [("1", 1), ("2.5", 4), ("3", 7)])
    wait_for_warning(grid, "first at offset 3 of partition 0: v is no BIGINT")
    wait_for_warning(grid, "lacks 1 row whose key is NULL")
    # It has never published "1.0".
    assert grid.output("topic", "read", result.removeprefix("topics."), "-ojson").count("\n") == 4


def test_a_stream_meets_the_whole_of_a_table_also_after_a_restart(grid):
    def order(number, customer):
        produce(grid, orders, [json.dumps({"number": number, "customer": customer})])

    addresses = filled(grid, [("ann", '{"city":"Oslo"}'), ("bob", '{"city":"Lima"}')], "--compact")
    orders = create(grid, partitions=2)
    query = f"""select number, city from topics.{orders} o
        left join topics.{addresses} a on a._key = o.customer"""
    result = follow(grid, query, "--append")
    shipped, expected = f"select distinct number, city from {result} order by 1", []
    for number, (customer, change, city) in enumerate(
        [
            ("ann", [], "Oslo"),
            ("bob", [], "Lima"),
            ("ann", ['{"city":"Rome"}'], "Rome"),
            ("bob", [None], None),
        ]
    ):
        produce(grid, addresses, [(customer, value) for value in change])
        order(number, customer)
        expected.append((number, city))
        wait_for_rows(grid, shipped, expected)
    grid.lines("group", "list", until=lambda groups: {group["lag"] for group in groups} == {0})
    command = grid.running["follow"].args
    grid.kill("follow")
    order(4, "ann")
    grid.spawn("follow", command)
    wait_for_rows(grid, shipped, [*expected, (4, "Rome")])


@pytest.fixture(scope="module")
def streams(shared_grid):
    return [f"topics.{create(shared_grid, *options)}" for options in [[], [], ["--compact"]]]


@pytest.mark.parametrize(
    ("query", "problem"),
    [
        ("from {0} a join {1} b using (_key)", "second stream"),
        ("from {0} where _key not in (select _key from {1})", "second stream"),
        ("from {2} t left join {0} s using (_key)", "put the stream first"),
        ("select distinct _key from {0}", "DISTINCT"),
        ("select row_number() over () from {0}", "window function"),
        ("select _key, avg(_offset) from {0} group by 1", "aggregates records"),
        ("with n as (select count(*) as n from {0}) from n where n > 5", "aggregates records"),
    ],
)
def test_a_stream_that_depends_on_earlier_records_is_refused(grid, streams, query, problem):
    grid.fails("sql", "--follow", "--append", query.format(*streams), saying=problem)
