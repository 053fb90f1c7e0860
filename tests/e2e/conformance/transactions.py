"""Transactions across agents."""

from concurrent.futures import ThreadPoolExecutor

from .grid import LANGUAGES, LONG_MS, reasons, until

REFUSE = ["refuse", 9, "NO", True]


def transact(agent, *steps):
    return agent.run(*steps, method="Transact")


def reason_of(agent, *steps):
    return agent.reason(*steps, method="Transact")


def counts(*agents):
    return [agent.read(["count"])[0] for agent in agents]


def adding(agent, *steps):
    return ["call", agent.target(["add", 1], *steps)]


def a_transaction_changes_agents_in_all_languages_or_none(case):
    root, others = case.agent(), [case.agent(language, language=language) for language in LANGUAGES]
    first, second, third = others
    steps = [["add", 1], adding(first, adding(second)), ["call_all", [third.target(["add", 1])], None]]
    assert reason_of(root, *steps, REFUSE) == "NO"
    assert reason_of(root, *steps, ["throw"]) == "HANDLER_PANICKED"
    assert reason_of(root, *steps, adding(third, REFUSE)) == "NO"
    assert counts(root, *others) == [0, 0, 0, 0]
    assert transact(root, *steps, adding(second)) == [1, [1, [1]], [[1]], [2]]
    reads = [["call", agent.target(["count"], method="Read")] for agent in others]
    assert root.run(["count"], *reads, method="Snapshot") == [1, [1], [2], [1]]


def a_refusal_can_be_caught_unless_it_has_changed_other_agents(case):
    root, other, third = case.agent(), case.agent("other"), case.agent("third")
    results = transact(root, ["try", [adding(other, REFUSE)]], adding(other))
    assert reasons(results) == ["NO", [1]]
    assert reason_of(root, ["add", 1], ["try", [adding(other, adding(third), REFUSE)]]) == "NO"
    assert counts(root, other, third) == [0, 1, 0]


def a_marked_method_joins_the_transaction_that_calls_it(case):
    root, other, third = case.agent(), case.agent("other"), case.agent("third")
    inner = ["call", other.target(["add", 1], adding(third), method="Transact")]
    assert reason_of(root, inner, REFUSE) == "NO"
    assert counts(other, third) == [0, 0]
    # For an ordinary turn, it is a transaction of its own.
    assert root.reason(inner, REFUSE) == "NO"
    assert counts(other, third) == [1, 1]


def sends_schedules_and_records_of_participants_wait_for_the_commit(case):
    root, other, receiver = case.agent(), case.agent("other"), case.agent("receiver")

    def effects(text):
        push = receiver.target(["push", "list", text])
        steps = [["send", push, 0], ["schedule", text, push, LONG_MS, "once", None]]
        return ["call", other.target(*steps, ["publish", "records", None, "bytes", text])]

    assert reason_of(root, effects("aborted"), REFUSE) == "NO"
    transact(root, effects("committed"))
    assert until(lambda: receiver.items("list")) == ["committed"]
    assert until(lambda: other.items("received")) == [[None, "committed"]]
    listed = case.grid.admin("schedule", "list", "--agent", str(other))
    assert [schedule["name"] for schedule in listed] == ["committed"]
    assert reason_of(root, adding(other, ["publish", "unknown", None, "note", "lost"])) == "UNKNOWN_TOPIC"

    transact(root, adding(other), ["call", other.target(["delete_self"])])
    assert (counts(other), case.grid.admin("schedule", "list", "--agent", str(other))) == ([0], [])


def a_transaction_wakes_a_workflow_which_calls_a_transaction(case):
    workflow, root, other = case.agent(kind="Releasing"), case.agent("root"), case.agent("other")
    calling = ["call", root.target(["add", 1], adding(other), method="Transact")]
    waiting = workflow.start(case.promise("own"), ["wait", "go", LONG_MS], calling)
    until(lambda: case.lines("own"))

    def completing(text):
        return ["call", workflow.target(["complete", "go", text])]

    assert reason_of(root, completing("aborted"), REFUSE) == "NO"
    transact(root, completing("committed"))
    assert waiting.result()[1:] == ["committed", [1, [1]]]


def actions_and_waits_fail_at_once_with_advice(case):
    root, other = case.agent(), case.agent("other", kind="Releasing")
    for step in [["run", case.plan("action")], case.promise("promise"), ["wait", "go", 10], ["sleep", 10]]:
        for steps in [[adding(other), step], [adding(other, step)]]:
            error = root.error(*steps, method="Transact")
            assert "Let a workflow call the transaction" in error["message"], (steps, error)
    assert (other.run(["count"]), case.lines("action")) == ([0], [])


def a_transaction_has_no_inner_turns_and_at_most_256_calls(case):
    root, other, reentrant = case.agent(), case.agent("other"), case.agent(kind="Reentrant")
    assert reason_of(root, adding(reentrant, adding(other, adding(reentrant)))) == "CALL_CYCLE"

    def calls(count):
        return ["call_all", [case.agent(f"many-{n % 8}").target(["add", 1]) for n in range(count)], None]

    assert reason_of(root, ["try", [calls(257)]]) == "TURN_TOO_LARGE"
    transact(root, calls(256))
    assert counts(other, case.agent("many-0")) == [0, 32]


def a_transaction_waits_unseen_for_a_busy_agent(case):
    root, other, busy = case.agent(), case.agent("other"), case.agent("busy")
    holding = busy.start(["add", 10], case.promise("hold"), ["wait", "hold", LONG_MS])
    until(lambda: case.lines("hold"))
    sent = root.target(adding(other), adding(busy), ["add", 1], method="Transact")
    case.agent("sender").run(["send", sent, 0])
    until(lambda: case.grid.admin("message", "list", "--agent", str(root)))
    # Each attempt releases its agents again.
    assert other.run(["count"]) == [0]
    assert case.settle("hold", json=0)
    holding.result()
    until(lambda: counts(root) == [1])
    assert counts(other, busy) == [1, 11]


def concurrent_transactions_succeed_in_any_order_of_their_agents(case):
    first, second, count = case.agent("first"), case.agent("second"), 24

    def run(number):
        one, other = (first, second) if number % 2 else (second, first)
        root, steps = case.agent(f"root-{number % 3}"), [adding(one), adding(other), adding(one)]
        # A refusal must not disturb the transaction that follows it at once.
        assert reason_of(root, *steps, REFUSE) == "NO"
        transact(root, *steps)

    with ThreadPoolExecutor(count) as pool:
        list(pool.map(run, range(count)))
    assert counts(first, second) == 2 * [count * 3 // 2]


CASES = [
    concurrent_transactions_succeed_in_any_order_of_their_agents,
    a_transaction_changes_agents_in_all_languages_or_none,
    a_refusal_can_be_caught_unless_it_has_changed_other_agents,
    a_marked_method_joins_the_transaction_that_calls_it,
    sends_schedules_and_records_of_participants_wait_for_the_commit,
    a_transaction_wakes_a_workflow_which_calls_a_transaction,
    actions_and_waits_fail_at_once_with_advice,
    a_transaction_has_no_inner_turns_and_at_most_256_calls,
    a_transaction_waits_unseen_for_a_busy_agent,
]
