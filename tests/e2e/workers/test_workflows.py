"""Operations overlap, signals arrive and workflows run long: in three languages, under faults."""

import concurrent.futures

import pytest

from support.waiting import SECONDS_MAX
from workers.client import CallError, in_parallel
from workers.flows import Agent, Flows

WORKERS = ["python", "typescript"]
STEPS_MAX = 25_000


def sleeps_end_at_their_own_times(agent: Agent) -> None:
    # The short ones are over before their deadlines are committed.
    for milliseconds in [1, 3, 10, 30, 300]:
        assert agent.run("sleeps", milliseconds) == "1 2 3", milliseconds
    assert agent.run("first", 50) == "timer"


def a_free_slot_starts_the_next_action(agent: Agent) -> None:
    result = agent.start("slots")
    agent.until_asked("a", "b")
    assert not agent.keys("c")
    agent.allow("b", "c")
    agent.until_asked("d")
    agent.allow("a", "d")
    assert result.result(SECONDS_MAX) in ["b c a d", "b c d a"]


def a_timer_beats_what_does_not_end(agent: Agent) -> None:
    assert [agent.run(flow, 200) for flow in ["action-or-timer", "call-or-timer"]] == ["timer", "timer"]
    agent.allow("action", "call")
    assert [agent.run(flow, 600_000) for flow in ["action-or-timer", "call-or-timer"]] == ["action", "call"]


def an_error_waits_for_the_other_branches(agent: Agent) -> None:
    result = agent.start("undo")
    agent.until_noted("refused")
    agent.allow("call")
    assert result.result(SECONDS_MAX) == "call undone"


def an_error_in_the_body_of_a_task_group_waits_too(agent: Agent) -> None:
    result = agent.start("undo-body")
    agent.until_noted("refusing")
    assert not concurrent.futures.wait([result], timeout=1).done and agent.notes() == "refusing"
    agent.allow("call")
    result.result(SECONDS_MAX)
    assert agent.notes() == "refusing undone"


def waiting_for_all_is_no_race(agent: Agent) -> None:
    an_action_that_nobody_awaits_still_ends(agent, "wait-for-all")


def a_retried_send_gives_each_branch_its_earlier_promise(agent: Agent) -> None:
    agent.send("branches")
    for name in "ba":
        agent.allow(name, f"told-{name}")
        agent.until_asked(f"told-{name}")
    agent.until_asked("flaky")
    agent.allow("flaky")
    agent.until(lambda: agent.notes())
    assert agent.notes() == "[True, True]"


def a_value_costs_only_one_of_many_waits_a_step(agent: Agent) -> None:
    count = 8
    result = agent.start("gather-signals", count)
    for number in range(count):
        agent.until_waiting()
        agent.run("send", number)
    assert result.result(SECONDS_MAX).split() == list(map(str, range(count)))
    [workflow] = agent.history()
    assert sum(event["kind"] == "turn" for event in workflow["events"]) <= 2 * count


def an_action_that_nobody_awaits_still_ends(agent: Agent, flow: str = "forget") -> None:
    result = agent.start(flow)
    agent.until_noted("awaited")
    agent.until_asked("forgotten")
    assert not concurrent.futures.wait([result], timeout=1).done
    agent.allow("forgotten")
    assert result.result(SECONDS_MAX) == "False"


def all_waiters_get_a_completion_although_each_resets_it(agent: Agent) -> None:
    waiters = [agent.start("wait") for _ in range(5)]
    agent.until_waiting(len(waiters))
    agent.run("complete", 7)
    assert [waiter.result(SECONDS_MAX) for waiter in waiters] == ["7"] * len(waiters)


def ten_signals_at_once_are_ten(agent: Agent) -> None:
    receivers = [agent.start("receive", 5) for _ in range(2)]
    in_parallel(lambda number: agent.run("send", number), range(10))
    received = [number for receiver in receivers for number in receiver.result(SECONDS_MAX).split()]
    assert sorted(map(int, received)) == list(range(10))


def a_wait_that_has_lost_its_race_takes_no_value(agent: Agent) -> None:
    result = agent.start("race-signals")
    agent.until_noted("lost")
    for number in range(5):
        agent.run("send", number)
    assert result.result(SECONDS_MAX) == "0 1"
    ends = [event["text"] for event in agent.history()[0]["events"] if event["kind"] == "wait"]
    assert ends == ["a timer came first"] * 2 + ["numbers"] * 2
    assert agent.run("receive", 3) == "2 3 4"


def too_many_steps_end_the_message_and_free_the_agent(agent: Agent) -> None:
    agent.allow("first")
    with pytest.raises(CallError, match="WORKFLOW_TOO_LONG.*send a message to its own agent"):
        agent.run("too-many", STEPS_MAX)
    assert agent.run("loop", 3) == "3"


def test_workflows_behave_alike_in_all_languages(flows: Flows, subtests: pytest.Subtests) -> None:
    for case, agents in [
        (sleeps_end_at_their_own_times, flows.agents()),
        (a_free_slot_starts_the_next_action, flows.agents()),
        (a_timer_beats_what_does_not_end, flows.agents()),
        (an_error_waits_for_the_other_branches, flows.agents(languages=WORKERS)),
        (an_action_that_nobody_awaits_still_ends, flows.agents(languages=WORKERS)),
        (an_error_in_the_body_of_a_task_group_waits_too, flows.agents(languages=["python"])),
        (waiting_for_all_is_no_race, flows.agents(languages=["python"])),
        (a_retried_send_gives_each_branch_its_earlier_promise, flows.agents(["Releasing"], ["python"])),
        (a_value_costs_only_one_of_many_waits_a_step, flows.agents(["Releasing"], ["python"])),
        (all_waiters_get_a_completion_although_each_resets_it, flows.agents(["Releasing"])),
        (ten_signals_at_once_are_ten, flows.agents(["Releasing"])),
        (a_wait_that_has_lost_its_race_takes_no_value, flows.agents(["Releasing"], ["typescript"])),
        (too_many_steps_end_the_message_and_free_the_agent, flows.agents(["Holding"])),
    ]:
        for agent, running in [(agent, flows.pool.submit(case, agent)) for agent in agents]:
            with subtests.test(case.__name__, agent=agent.name):
                running.result()


@pytest.mark.parametrize("fault", [Flows.kill_leader, Flows.kill_workers])
def test_the_order_of_results_survives_a_fault_after_each(flows: Flows, fault) -> None:
    agents, ended = flows.agents(), []
    results = [agent.start("order") for agent in agents]
    for agent in agents:
        agent.until_asked("a", "b", "call")
    for name in ["b", "promise", "call", "a"]:
        # A turn that loses three workers in a row rightly fails.
        if fault is Flows.kill_leader or name == "promise":
            fault(flows)
        ended.append(name)
        for agent in agents:
            agent.complete_promise('"promise"') if name == "promise" else agent.allow(name)
        for agent in agents:
            agent.until_noted(" ".join(ended))
    assert [result.result(SECONDS_MAX) for result in results] == [" ".join(ended)] * len(agents)
    for agent in agents:
        assert len(set(agent.keys("a"))) == 1 and agent.notes() == " ".join(ended)


def test_sleeps_that_have_ended_keep_their_order_under_the_next_leader(flows: Flows) -> None:
    def have_ended(message: dict) -> bool:
        return sum(event["kind"] == "sleep" and bool(event["ended_ms"]) for event in message["events"]) >= 3

    agents = flows.agents()
    results = [agent.start("sleeps-and-action", 100) for agent in agents]
    for agent in agents:
        agent.until_described(have_ended)
    flows.kill_leader()
    for agent in agents:
        agent.until_described(have_ended)
        agent.allow("action")
    assert [result.result(SECONDS_MAX) for result in results] == ["1 2 3 action"] * len(agents)


@pytest.mark.release
def test_loops_polls_and_signals_survive_faults_on_their_way(flows: Flows) -> None:
    rounds, stops = 300, ["round-100", "round-200", "round-300"]
    loops, polls, receivers = (
        flows.agents(["Holding"]),
        flows.agents(["Releasing"]),
        flows.agents(["Releasing"]),
    )
    sums = [agent.start("loop", rounds) for agent in loops] + [agent.start("poll", rounds) for agent in polls]
    received = [agent.start("receive", 4 * len(stops)) for agent in receivers]
    for index, fault in enumerate([flows.kill_workers, flows.kill_leader, flows.kill_leader]):
        for agent in loops + polls:
            agent.until_asked(stops[index])
        for number in range(4 * index, 4 * index + 4):
            in_parallel(lambda agent, number=number: agent.run("send", number), receivers)
        fault()
        for agent in loops + polls:
            agent.allow(stops[index])
    assert {result.result(SECONDS_MAX) for result in sums} == {str(sum(range(rounds)))}
    assert {result.result(SECONDS_MAX) for result in received} == {" ".join(map(str, range(4 * len(stops))))}
    for agent in loops + polls:
        assert len(agent.keys(stops[0])) <= 2, "a recorded action has run again"
