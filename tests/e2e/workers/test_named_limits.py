"""Actions wait for named limits: in three languages, under faults."""

import signal
import time
from pathlib import Path

import pytest

from support.grid import REASON
from support.waiting import SECONDS_MAX
from workers.client import CallError, Load
from workers.grid import wait_until_ready
from workers.writers import LIMIT, Writers


def test_a_limit_is_set_shown_and_deleted(writers: Writers) -> None:
    grid = writers.grid
    for writer in writers.writers():
        with pytest.raises(CallError, match="LIMIT_NOT_SET: the limit 'openai/acme' is not set"):
            writer.write(0, limit=LIMIT)
        with pytest.raises(CallError, match=r"LIMIT_INVALID: .* got \"openai\\r\""):
            writer.write(0, limit="openai\r")
    assert (writers.model.requests, grid.lines("limit", "list")) == ([], [])
    grid.fails("limit", "describe", LIMIT, saying="openai/acme")

    writers.set_limit("--at-once=1", "--per-minute=6000")
    first, second, third = writers.writers()
    results = [first.start(limit=LIMIT)]
    first.request()
    for count, writer in enumerate([second, third], 1):
        # The wait counts towards no time limit.
        results.append(writer.start(0, limit=LIMIT, timeout_ms=1_000))
        described = writers.until_limit_has(running=1, waiting=count)
    assert [action["agent"] for action in described["first_waiting"]] == [second.name, third.name]
    assert grid.output("limit", "list").split("\n")[1].endswith("1 at once, 6,000 per minute")
    second.until_wait_is_shown()
    # Lets the actions wait for longer than their `timeout_ms`.
    time.sleep(1)
    writers.set_limit("--at-once=2")
    assert [result.result(SECONDS_MAX) for result in results[1:]] == ["done", "done"]
    assert writers.until_limit_has(running=1, waiting=0)["per_minute"] == 6_000

    writers.set_limit("--at-once=1")
    refused = second.start(0, limit=LIMIT)
    writers.until_limit_has(running=1, waiting=1)
    grid.output("limit", "delete", LIMIT, REASON)
    with pytest.raises(CallError, match="LIMIT_NOT_SET"):
        refused.result(SECONDS_MAX)
    first.request().say("END")
    results[0].result(SECONDS_MAX)
    assert LIMIT in grid.output("audit", "list")


def test_waiting_actions_keep_their_order_when_leaders_and_workers_are_killed(writers: Writers) -> None:
    writers.set_limit("--at-once=1")
    first, *others = agents = writers.writers(7)
    first.send()
    first.request()
    # The keys must not happen to have the order of the arrivals.
    others.reverse()
    for count, writer in enumerate(others, 1):
        writer.send(0)
        writers.until_limit_has(running=1, waiting=count)
    # An action records its arrival when its timeline shows the wait. A later update commits after that.
    for writer in others:
        writer.until_wait_is_shown()
    writers.set_limit("--at-once=1")
    writers.kill_workers()
    writers.kill_leader()
    first.request().say(None)
    # The dead node's permit expires, and so the first action has lost its place too.
    for writer in others:
        writer.request()
    first.request(2).say("END")
    names = [request.name for request in writers.model.requests if request.name != first.key]
    assert names == [writer.key for writer in others]
    assert len(writers.model.requests) == len(agents) + 1
    writers.until_limit_has(running=0, waiting=0)


@pytest.mark.release
def test_the_provider_never_sees_too_many(afdg: Path, scratch: Path) -> None:
    with Writers(afdg, scratch / "project", regions=3).running() as writers:
        grid, model = writers.grid, writers.model
        writers.set_limit("--at-once=5", "--per-second=10")
        # Each agent has to get its permits after each fault.
        agents = writers.writers(9)
        load = Load(len(agents), lambda lane, _: agents[lane].write(0.5, limit=LIMIT, copies=2), 0)
        with load.running():
            writers.kill_workers()
            for node in grid.nodes[:2]:
                load.wait_for_progress()
                grid.kill(node)
                grid.start(node)
                wait_until_ready(grid, node)
            load.wait_for_progress()
            grid.running["node-3"].send_signal(signal.SIGSTOP)
            time.sleep(4)
            grid.running["node-3"].send_signal(signal.SIGCONT)
        assert max(request.at_once for request in model.requests) == 5
        writers.until_limit_has(running=0, waiting=0)


def test_a_rate_spaces_the_attempts(writers: Writers) -> None:
    writers.set_limit("--per-second=10")
    began = time.monotonic()
    for result in [writer.start(0, limit=LIMIT, copies=7) for writer in writers.writers()]:
        result.result(SECONDS_MAX)
    # A busy machine can delay a request, but can't make it early.
    for number, request in enumerate(writers.model.requests):
        assert request.began - began >= number / 10 - 0.025
    assert len(writers.model.requests) == 21
