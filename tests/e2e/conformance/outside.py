"""Actions, promises and waits."""

from .grid import LONG_MS, reasons, until


def an_action_is_retried_with_one_idempotency_key(case):
    plan = case.plan("charge", "refuse", "throw", attempts=5)
    value, key, other_key = case.agent().run(
        ["run", plan], ["idempotency_key", "charge"], ["idempotency_key", "x"]
    )
    assert (value, case.lines("charge")) == (3, 3 * [key])
    assert key != other_key


def an_action_fails_with_the_error_of_its_last_attempt(case):
    agent = case.agent()
    plans = [
        case.plan("exhausted", "throw", "refuse", attempts=2),
        case.plan("final", "refuse_finally", attempts=3),
        case.plan("thrown", "throw"),
        case.plan("hung", "hang", "hang", attempts=2, timeout_ms=100),
    ]
    [errors] = agent.run(["run_all", plans])
    assert reasons(errors) == ["BUSY", "BUSY", "ACTION_FAILED", "ACTION_TIMED_OUT"]
    assert [error["message"] for error in errors[:2]] == ["attempt 2", "attempt 1"]
    assert errors[3]["message"].startswith("attempt 2 ")
    assert agent.reason(["add", 1], ["run", case.plan("uncaught", "refuse")]) == "BUSY"
    assert agent.read(["count"]) == [0]


def a_turn_that_fails_after_an_action_is_stuck(case):
    agent = case.agent()
    assert agent.reason(["run", case.plan("twice")], ["run", case.plan("twice")]) == "TURN_STUCK"
    assert len(case.lines("twice")) == 1


def a_result_that_cant_be_stored_is_no_error_of_the_action(case):
    steps = [["try", [["run", case.plan("first", "unwritable", attempts=3)]]], ["run", case.plan("again")]]
    assert case.agent().reason(*steps) == "TURN_STUCK"
    assert (len(case.lines("first")), case.lines("again")) == (1, [])


def parallel_actions_overlap(case):
    plans = [case.plan("left", "refuse", attempts=2, after="right"), case.plan("right", after="left")]
    assert case.agent().run(["run_all", plans]) == [[2, 1]]


def a_holding_wait_keeps_its_changes_to_itself(case):
    agent = case.agent()
    waiting = agent.start(["add", 1], case.promise("answer"), ["wait", "answer", LONG_MS], ["add", 1])
    until(lambda: case.lines("answer"))
    assert agent.read(["count"]) == [0]
    assert case.settle("answer", json={"sizes": [1, 2.5, None]})
    assert waiting.result() == [1, 1, {"sizes": [1, 2.5, None]}, 2]


def a_releasing_wait_commits_and_continues_with_new_data(case):
    agent, other = case.agent(kind="Releasing"), case.agent("other")
    before = [
        ["identity"],
        ["random"],
        ["add", 1],
        ["call", other.target(["add", 1])],
        case.promise("answer"),
    ]
    after = [["identity"], ["random"], ["add", 1], ["call", other.target(["add", 1])]]
    waiting = agent.start(*before, ["wait", "answer", LONG_MS], ["sleep", 20], *after)
    until(lambda: case.lines("answer"))
    assert agent.run(["add", 10]) == [11]
    assert case.settle("answer", json="yes")
    began, random, *middle, continued, later_random, count, called = waiting.result()
    assert (middle, count, called) == ([1, [1], 1, "yes", None], 12, [2])
    assert continued[:2] == began[:2] and continued[2] >= began[2] + 20
    assert random != later_random and len(case.lines("answer")) == 1


def promises_time_out_are_rejected_and_closed(case):
    for kind in ["Holding", "Releasing"]:
        plain, typed, rejected = (f"{name}-{kind}" for name in ["plain", "typed", "rejected"])
        waiting = case.agent(kind=kind).start(
            case.promise(plain),
            ["try", [["wait", plain, 10]]],
            case.promise(typed, typed=True),
            ["wait", typed, 10],
            ["close", typed],
            case.promise(rejected, typed=True),
            ["try", [["wait", rejected, LONG_MS]]],
        )
        until(lambda rejected=rejected: case.lines(rejected))
        assert not case.settle(typed, json=1)
        assert case.settle(rejected, "/reject", content="no way")
        assert reasons(waiting.result()) == [1, "PROMISE_TIMED_OUT", 1, None, None, 1, "PROMISE_REJECTED"]


def a_typed_promise_takes_only_values_of_its_type(case):
    for kind in ["Holding", "Releasing"]:
        first, second = f"first-{kind}", f"second-{kind}"
        waiting = case.agent(kind=kind).start(
            case.promise(first),
            case.promise(second, typed=True),
            ["wait_first", [first, second], 10],
            case.promise(f"ready-{kind}"),
            ["wait_first", [first, second], LONG_MS],
            ["close", second],
        )
        until(lambda kind=kind: case.lines(f"ready-{kind}"))
        assert not case.settle(second, json="seven")
        assert case.settle(second, json=2**40)
        assert waiting.result() == [1, 1, None, 1, [second, 2**40], 2**40]


def named_promises_connect_the_handlers_of_an_agent(case):
    agent = case.agent(kind="Releasing")
    waiting = agent.start(case.promise("own"), ["wait_first", ["own", "stop"], LONG_MS], ["reset", "stop"])
    until(lambda: case.lines("own"))
    results = agent.run(
        ["peek", "stop"], ["complete", "stop", "a"], ["complete", "stop", "b"], ["peek", "stop"]
    )
    assert results == [None, True, False, "a"]
    assert waiting.result() == [1, ["stop", "a"], None]
    assert agent.run(["wait", "stop", 10], ["reject", "stop", "no"], ["reject", "stop", "x"]) == [
        None,
        True,
        False,
    ]
    results = agent.run(["try", [["peek", "stop"]]], ["try", [["wait", "stop", LONG_MS]]])
    assert reasons(results) == 2 * ["PROMISE_REJECTED"]
    assert agent.run(["get", "afdg.promise/stop", 0]) == [{"rejection": "no"}]
    agent.run(["replace", "afdg.promise/stop", {"value": 5}])
    assert agent.reason(["peek", "stop"]) == "PROMISE_UNREADABLE"
    assert case.agent().reason(["wait", "stop", LONG_MS]) == "INTERNAL"


CASES = [
    an_action_is_retried_with_one_idempotency_key,
    an_action_fails_with_the_error_of_its_last_attempt,
    a_turn_that_fails_after_an_action_is_stuck,
    a_result_that_cant_be_stored_is_no_error_of_the_action,
    parallel_actions_overlap,
    a_holding_wait_keeps_its_changes_to_itself,
    a_releasing_wait_commits_and_continues_with_new_data,
    promises_time_out_are_rejected_and_closed,
    a_typed_promise_takes_only_values_of_its_type,
    named_promises_connect_the_handlers_of_an_agent,
]
