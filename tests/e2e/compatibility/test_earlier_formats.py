"""The data of `earlier_formats.py` reaches the floor by itself, and goes on before and after an upgrade."""

import contextlib
import json

import pytest

from compatibility.earlier_formats import (
    BALANCES,
    EXPIRED,
    KEPT,
    ONE_NODE,
    STAGES,
    TALLY,
    TIMER_MINUTES,
    WORKERS,
    actions_file,
    add_workers,
    create_grid,
    fixture,
    open_gates,
    orders,
    tally_of,
    timers,
)
from compatibility.grid import REASON, TIMEOUT, ask, restart, tell, upgrade, wait_for_floor
from compatibility.programs import Programs
from support import sdks
from support.grid import SERVERS

# Only the timers of the workflows that go on before the upgrade have passed.
OPENED_MINUTES = TIMER_MINUTES["before"] + 5
# All timers have passed, and all tombstones have expired.
LATER_MINUTES = 90
ACTIONS = 4 * STAGES
# Timers in the order in which they began, and in the order of their deadlines.
IN_ROUNDS, OVERLAPPING = "3 2 1", "1 2 3"
# Format 17 has stored no deadline with a timeout. So in a recorded turn that runs again, the two timers that
# had passed end in the order in which they began.
WITHOUT_DEADLINES = "2 1 3"


@pytest.fixture
def programs(afdg, tmp_path):
    programs = Programs(afdg, afdg, tmp_path)
    programs.set_clock(OPENED_MINUTES)
    return programs


@contextlib.contextmanager
def opened(programs, name, servers=ONE_NODE, workers=()):
    grid = create_grid(programs, servers)
    fixture(name).unpack(grid.folder)
    if workers:
        add_workers(grid, workers, sdks.python_sdk(), sdks.node_sdk())
    with grid:
        wait_for_floor(grid)
        yield grid
        assert not list(grid.folder.glob("*/*damaged*"))
        assert [
            line for server in servers for line in grid.log(server).splitlines() if " ERROR " in line
        ] == []


@pytest.mark.parametrize(("name", "order"), [("12-rounds", IN_ROUNDS), ("17-timers", OVERLAPPING)])
def test_waiting_workflows_finish_as_they_have_begun(programs, name, order):
    with opened(programs, name, workers=list(WORKERS.values())) as grid:
        finish_workflows(grid, "before", order)
        assert {tally_of(grid, agent) for agent in timers("after")} == {order}
        upgrade(grid)
        restart(grid, programs, LATER_MINUTES)
        finish_workflows(grid, "after", order)
        check_results(grid, "before", order)

        for agent in timers("new"):
            tell(grid, "send", agent, "Run", "--idempotency-key=run", milliseconds=900)
        assert {result_of(grid, agent) for agent in timers("new")} == {", ".join(3 * [OVERLAPPING])}


def finish_workflows(grid, when, order):
    for agent, stage in orders(when).items():
        open_gates(grid, agent, range(stage, STAGES))
    check_results(grid, when, order)


def check_results(grid, when, order):
    """No action and no call has taken effect twice."""
    for agent in orders(when):
        *results, stages = result_of(grid, agent).split()
        assert (len(results), stages) == (ACTIONS, str(STAGES)), agent
        assert sorted(results) == sorted((grid.folder / actions_file(agent)).read_text().split()), agent
    for agent in timers(when):
        interrupted = WITHOUT_DEADLINES if order == OVERLAPPING and ".Holding/" in agent else order
        assert result_of(grid, agent) == tally_of(grid, agent) == f"{order}, {interrupted}, {order}", agent


def result_of(grid, agent):
    return ask(grid, "attach", agent, "Run", "--idempotency-key=run", TIMEOUT)[0]["value"]


def test_a_client_continues_at_a_bare_cursor(programs):
    def read_after(cursor):
        return [json.loads(line) for line in grid.output("call", TALLY, "Watch", cursor).splitlines()]

    with opened(programs, "12-cursor", workers=[WORKERS["python"]]) as grid:
        bare = (grid.folder / "cursor").read_text()
        assert bare == "0"
        tell(grid, "call", TALLY, "Add", text="third")
        second, third = read_after(f"--cursor={bare}")
        assert (second["value"], third["value"]) == ("second", "third")
        assert second["cursor"].startswith("1.list-")

        upgrade(grid)
        restart(grid, programs, LATER_MINUTES)
        assert read_after(f"--cursor={bare}") == [second, third]
        assert read_after(f"--cursor={second['cursor']}") == [third]


def test_a_compacted_topic_keeps_its_records_and_its_tombstones_expire(programs):
    def records(topic):
        read = grid.lines("topic", "read", topic)
        return [(record["offset"], record["key"], record["value"]) for record in read]

    with opened(programs, "12-compaction") as grid:
        assert records(EXPIRED) == [(3, "a", "new")]
        assert records(KEPT) == [(2, "gone", None), (3, "a", "new")]
        grid.output("topic", "publish", EXPIRED, "--key=a", "newer")
        grid.wait("the old record is compacted", lambda: records(EXPIRED) == [(4, "a", "newer")])

        upgrade(grid)
        assert records(KEPT) == [(2, "gone", None), (3, "a", "new")]
        restart(grid, programs, LATER_MINUTES)
        grid.wait("the tombstone expires", lambda: records(KEPT) == [(3, "a", "new")])
        assert records(EXPIRED) == [(4, "a", "newer")]


def test_an_unfinished_shift_ends_and_regions_change_again(programs):
    with opened(programs, "12-shift", SERVERS) as grid:
        check_regions(grid, {1: 4_096, 2: 8_192, 3: 4_096})
        grid.repeat("region", "merge", "3", "--into=2", "--wait", REASON)
        upgrade(grid)
        restart(grid, programs, LATER_MINUTES)
        check_regions(grid, {1: 4_096, 2: 12_288})


def check_regions(grid, slots):
    """`slots` is the number of slots of each region."""

    def count_slots(regions):
        return {one["id"]: sum(own["last"] - own["first"] + 1 for own in one["slots"]) for one in regions}

    grid.answer("region", "list", until=lambda regions: count_slots(regions) == slots)
    grid.answer("status", until=lambda status: not status["shifts"] and not status["region_changes"])
    # A listing names an agent twice if two regions serve its slot.
    assert sorted(grid.repeat("agent", "list").split()) == sorted(BALANCES)
    for account, cents in BALANCES.items():
        # The reply is recorded, so this adds nothing.
        tell(grid, "call", account, "Deposit", "--idempotency-key=deposit", cents=cents)
    read = grid.lines("call", "bank.v1.Account/*", "GetBalance")
    assert {one["agent"]: int(one["response"]["cents"]) for one in read} == BALANCES
