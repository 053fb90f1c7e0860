"""Cases without a counterpart in Rust: lost workers, concurrent tasks, and actions that are not recorded."""

from .grid import until


def a_turn_that_loses_its_worker_takes_effect_once(case):
    for kind in ["Holding", "Releasing"]:
        agent, other = case.agent(kind=kind), case.agent(f"other-{kind}", language="rust")
        results = agent.run(
            ["add", 1],
            ["send", other.target(["push", "list", "sent"]), 0],
            ["call", other.target(["add", 1])],
            ["run", case.plan(f"before-{kind}")],
            ["sleep", 1],
            ["gather", [tasks(other, 10), [["len", "list"], *tasks(other, 100)], [["count"]]]],
            ["exit_once", case.file(f"runs-{kind}")],
            ["run", case.plan(f"after-{kind}")],
            ["add", 1],
        )
        assert [results[0], *results[2:4], *results[-2:]] == [1, [1], 1, 1, 2]
        assert len(case.lines(f"runs-{kind}")) >= 2
        assert until(lambda other=other: other.items("list")) == ["sent"]
        assert (agent.run(["count"]), other.run(["count"])) == ([2], [221])
        assert len(case.lines(f"before-{kind}")) == len(case.lines(f"after-{kind}")) == 1


def a_transaction_that_loses_its_worker_takes_effect_once(case):
    root, other, third = case.agent(), case.agent("other"), case.agent("third", language="rust")
    adding = ["call", third.target(["add", 1])]
    part = ["call", other.target(["add", 1], adding, ["exit_once", case.file("part")], adding)]
    root.run(["add", 1], adding, ["exit_once", case.file("root")], part, method="Transact")
    assert [agent.run(["count"]) for agent in [root, other, third]] == [[1], [1], [3]]
    assert min(len(case.lines("root")), len(case.lines("part"))) >= 2


def an_action_that_loses_its_worker_runs_again_with_its_key(case):
    # The only attempt that the policy allows is not used up, and the caller notices nothing.
    steps = [["run", case.plan("first")], ["run", case.plan("second", "exit")], ["idempotency_key", "second"]]
    [[first, second, key]] = case.agent("caller", language="rust").run(["call", case.agent().target(*steps)])
    assert (first, second, case.lines("second")) == (1, 2, 2 * [key])


def concurrent_tasks_call_in_the_order_of_their_rounds(case):
    other = case.agent("other", language="rust")

    def send(item):
        return ["send", other.target(["push", "list", item]), 0]

    # Values that came in advance take a round like any other read.
    scripts = [[["count"], ["count"], send("c")], [["len", "list"], send("b")], [send("a")]]
    case.agent().run(["gather", scripts])
    until(lambda: len(other.items("list")) == 3)
    assert other.items("list") == ["a", "b", "c"]


def a_branch_goes_on_after_another_ones_refusal_is_caught(case):
    agent, other = case.agent(), case.agent("other", language="rust")
    refusing = [["call", case.agent("refusing").target(["refuse", 9, "NO", False])]]
    [error] = agent.run(["try", [["gather", [refusing, [*tasks(other, 1), ["add", 5]]]]]])
    assert (error["reason"], other.run(["count"]), agent.run(["count"])) == ("NO", [2], [5])


def a_time_that_has_passed_means_now(case):
    agent, other = case.agent(), case.agent("other", language="rust")
    agent.run(["run", case.plan("before")], ["sleep", -5], ["send", other.target(["add", 1]), -5])
    until(lambda: other.run(["count"]) == [1])


def a_read_only_method_may_run_an_action_that_is_not_recorded(case):
    assert case.agent().read(["compute", case.file("runs")]) == [1]


CASES = [
    a_branch_goes_on_after_another_ones_refusal_is_caught,
    a_time_that_has_passed_means_now,
    concurrent_tasks_call_in_the_order_of_their_rounds,
    a_read_only_method_may_run_an_action_that_is_not_recorded,
    a_turn_that_loses_its_worker_takes_effect_once,
    a_transaction_that_loses_its_worker_takes_effect_once,
    an_action_that_loses_its_worker_runs_again_with_its_key,
]


def tasks(other, amount):
    return 2 * [["call", other.target(["add", amount])]]
