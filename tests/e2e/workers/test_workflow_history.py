"""What operators see of workflows while they fail, and after they have ended."""

import json
import time
from pathlib import Path

import pytest

from support.grid import REASON, SERVERS, SPARE_NODE
from support.waiting import SECONDS_MAX
from workers.client import CallError, in_parallel
from workers.flows import Agent, Flows
from workers.grid import wait_until_ready

LONG_MS = 600_000


def events_of(message: dict, kind: str) -> list[dict]:
    return [event for event in message["events"] if event["kind"] == kind]


def pay_after_failures(flows: Flows, agent: Agent) -> None:
    result, grid = agent.start("book", LONG_MS), flows.grid
    command = ["message", "list", "--agent", agent.name, "--state", "retrying"]
    [failing] = grid.lines(*command, until=lambda found: found and found[0]["attempts"] >= 3)
    assert (
        failing["action"] == "flaky" and "503" in failing["error"] and failing["due_ms"] > failing["since_ms"]
    )
    grid.fails("message", "retry", failing["message_id"], REASON, saying="follows its own retry policy")
    agent.allow("flaky")
    agent.until_waiting()
    promise = agent.open_promise()
    grid.output("complete", promise, '"paid"', "--actor=ann", "--reason=by phone")
    assert result.result(SECONDS_MAX) == "paid"
    grid.fails("complete", promise, '"twice"', saying="ID_REUSED")


def pay_too_late(flows: Flows, agent: Agent) -> None:
    result = agent.start("book", 1)
    promise = agent.open_promise()
    agent.allow("flaky")
    with pytest.raises(CallError, match="EXPIRED"):
        result.result(SECONDS_MAX)
    for _ in range(2):
        flows.grid.fails("complete", promise, '"late"', saying="NOT_FOUND")


@pytest.mark.release
def test_bookings_are_explained_after_a_restart_a_split_and_a_restore(flows: Flows, scratch: Path) -> None:
    grid, paid, expired = flows.grid, flows.agents(), flows.agents()
    in_parallel(lambda agent: pay_after_failures(flows, agent), paid)
    between = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1))
    grid.wait("the next second", lambda: time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()) >= between)
    in_parallel(lambda agent: pay_too_late(flows, agent), expired)
    paid[0].run("note")

    grid.kill(*SERVERS)
    grid.start_and_wait(*SERVERS)
    for agent in paid:
        [booking] = agent.history()
        assert (booking["state"], booking["method"]) == ("succeeded", "Run")
        assert (booking["request"]["flow"], booking["response"]["value"]) == ("book", "paid")
        [retry], [action] = events_of(booking, "retry"), events_of(booking, "action")
        assert "503" in retry["text"] and retry["attempts"] + 1 == action["attempts"] == len(
            agent.keys("flaky")
        )
        accepted, refused = events_of(booking, "completion")
        assert (accepted["caller"], accepted["result"], accepted["reason"]) == ("ann", "paid", None)
        assert (refused["result"], refused["reason"]) == ("twice", "ID_REUSED")
    for agent in expired:
        [booking] = agent.history()
        [late] = events_of(booking, "completion")
        assert (booking["reason"], late["reason"]) == ("EXPIRED", "NOT_FOUND")
        assert (late["result"], late["attempts"]) == ("late", 2)
    audited = [record for record in grid.json("audit", "list", "--limit=100") if record["actor"] == "ann"]
    assert [record["reason"] for record in audited] == ["by phone"] * len(paid)

    def listed(*filters: str) -> set[str]:
        return {message["agent"] for message in grid.lines("message", "history", *filters)}

    assert listed("--result=succeeded") == listed(f"--until={between}") == {agent.name for agent in paid}
    assert listed("--result=failed") == listed(f"--since={between}") == {agent.name for agent in expired}
    assert listed("--type=rust.v1.Releasing") == {paid[0].name, expired[0].name}

    everything = grid.lines("message", "history", "--full")
    grid.output("cluster", "set", "regions_per_node=0", REASON)
    grid.answer("region", "split", str(grid.answer("region", "list")[0]["id"]), "--wait", REASON)
    assert grid.lines("message", "history", "--full") == everything
    assert grid.lines("message", "history", "--full", "--limit=5") == everything[:5]
    grid.output("backup", "create", scratch / "backups")
    with Flows(grid.afdg, scratch / "restored", regions=3).running() as restored:
        restored.grid.output("restore", scratch / "backups", REASON)
        assert restored.grid.lines("message", "history", "--full") == everything


def test_history_ends_by_age_by_size_and_with_its_agent(flows: Flows) -> None:
    grid = flows.grid
    aged, bounded, deleted, kept = flows.agents(languages=["rust", "python"])
    for agent in [aged, bounded, deleted, kept]:
        for _ in range(20):
            agent.run("loop", 2, asks=False)
    newest = bounded.history()[0]
    grid.output("type", "limit", "rust.v1.Releasing", "workflow_history_s_max=1", REASON)
    grid.output("type", "limit", "rust.v1.Holding", "workflow_history_bytes_max=2000", REASON)
    # These agents have no data.
    grid.output("agent", "delete", "--type=python.v1.Releasing", REASON)
    for agent, counts in [(aged, [0]), (bounded, range(1, 10)), (deleted, [0]), (kept, [20])]:
        command = ["message", "history", "--agent", agent.name]
        grid.lines(*command, until=lambda found, counts=counts: len(found) in counts)
    assert bounded.history()[0] == newest


def test_a_dead_letter_that_is_retried_has_two_entries(flows: Flows) -> None:
    grid, [agent] = flows.grid, flows.agents(["Holding"], ["python"])
    grid.output("send", agent.name, "Run", json.dumps({"flow": "once", "text": f"{flows.url}/once"}))
    grid.lines("dead-letter", "list", until=bool)
    flows.provider.allow("/once/flaky")
    grid.output("dead-letter", "retry", "--agent", agent.name, REASON)
    grid.lines("message", "history", until=lambda found: len(found) == 2)
    second, first = agent.history()
    assert (first["state"], second["state"]) == ("failed", "succeeded")
    assert first["message_id"] == second["message_id"] and "503" in first["error"]


@pytest.mark.parametrize("way", ["drain", "stop"])
def test_a_leader_that_leaves_lets_its_actions_finish(afdg: Path, scratch: Path, way: str) -> None:
    with Flows(afdg, scratch / "project", spare=[SPARE_NODE]).running() as flows:
        grid, leader, agents = flows.grid, flows.leader(), flows.agents(["Holding"])
        if way == "drain":
            grid.start(SPARE_NODE)
            wait_until_ready(grid, SPARE_NODE)
        results = [agent.start("ask") for agent in agents]
        for agent in agents:
            agent.until_asked("call")
        if way == "drain":
            grid.wait("the drain begins", lambda: grid.run("node", "drain", leader, REASON))
        else:
            grid.may_exit.add(leader)
            grid.running[leader].terminate()
        grid.wait("the leader waits", lambda: "running actions" in grid.log(leader))
        # Longer than a handover waits for other turns.
        time.sleep(8)
        for agent in agents:
            agent.allow("call")
        assert [result.result(SECONDS_MAX) for result in results] == ["call"] * len(agents)
        grid.wait("the leadership has moved", lambda: flows.leader() != leader)
        assert [len(agent.keys("call")) for agent in agents] == [1] * len(agents)
