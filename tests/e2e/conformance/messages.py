"""Calls, sends, schedules, and records."""

import time

from .grid import LANGUAGES, LONG_MS, reasons, until


def a_call_chain_passes_through_all_languages(case):
    first, *others = [case.agent(), *(case.agent(language, language=language) for language in LANGUAGES)]

    def chain(*last):
        steps = last
        for agent in reversed(others):
            steps = [["call", agent.target(["add", 1], *steps)]]
        return steps

    assert first.run(*chain(["origin", "trip"]), headers={"afdg-meta-trip": "7"}) == [
        [1, [1, [1, [None, "7"]]]]
    ]
    refusal = ["refuse", 6, "TAKEN", True]
    assert first.error(["add", 1], *chain(refusal)) == first.error(refusal)
    assert first.reason(*chain(["call", first.target()])) == "CALL_CYCLE"
    assert [agent.read(["count"]) for agent in [first, *others]] == [[0], [1], [1], [1]]


def errors_of_calls_can_be_caught_or_become_refusals(case):
    agent, other = case.agent(), case.agent("other")
    refusing = ["call", other.target(["refuse", 5, "GONE", False])]
    [caught] = agent.run(["try", [refusing]])
    assert caught == {
        "code": 5,
        "reason": "GONE",
        "message": "the script says so",
        "metadata": {"detail": "é"},
    }
    assert agent.reason(["call", other.target(["add", 1])], refusing) == "GONE"
    assert other.read(["count"]) == [1]
    throwing = ["call", other.target(["throw"])]
    assert reasons(agent.run(["try", [throwing]], ["add", 1])) == ["HANDLER_PANICKED", 1]
    assert agent.reason(throwing) == "HANDLER_PANICKED"
    keyless = ["call", [other.type, "", "Run", "[]"]]
    assert reasons(agent.run(["try", [keyless]])) == ["KEY_MISSING"]


def parallel_calls_overlap_and_keep_their_order(case):
    # Each of the two actions ends only once the other one has begun.
    left = case.agent("left").target(["run", case.plan("left", after="right")], ["add", 1])
    right = case.agent("right").target(["run", case.plan("right", after="left")], ["add", 2])
    refusing = case.agent("refusing").target(["refuse", 9, "NO", False])
    [results] = case.agent().run(["call_all", [left, refusing, right], None])
    assert reasons(results) == [[1, 1], "NO", [1, 2]]


def a_call_that_still_waits_at_its_timeout_is_cancelled(case):
    busy = case.agent("busy")
    holding = busy.start(case.promise("hold"), ["wait", "hold", LONG_MS])
    until(lambda: case.lines("hold"))
    [results] = case.agent().run(["call_all", [busy.target(["add", 1])], 200])
    assert reasons(results) == ["CALL_CANCELLED"]
    assert case.settle("hold", json=0)
    holding.result()
    assert busy.run(["count"]) == [0]


def a_reentrant_agent_lets_its_own_chain_in(case):
    agent, other = case.agent(kind="Reentrant"), case.agent("other")

    def back(*steps):
        return ["call", other.target(["try", [["call", agent.target(*steps)]]])]

    assert agent.run(back(["add", 1]), ["count"]) == [[[[1]]], 1]
    assert reasons(agent.run(["count"], back(["add", 1]))[1]) == ["REENTRANT_CONFLICT"]
    assert reasons(agent.run(back(["call", case.agent("third").target()]))[0]) == ["REENTRANT_CALL"]
    assert agent.run(["count"]) == [1]


def sends_keep_their_order_and_have_the_ids_that_their_sender_gets(case):
    agent, other = case.agent(), case.agent("other")

    def send(item, delay_ms=0):
        return ["send", other.target(["push", "list", item], ["identity"]), delay_ms]

    assert agent.reason(send("refused"), ["refuse", 9, "NO", False]) == "NO"
    named = ["send_named", "never", other.target(), LONG_MS]
    identity, first, _, _, second, late = agent.run(
        ["identity"], send("a"), named, ["call", other.target()], send("b"), send("c", 300)
    )
    ids = [first, second, late]
    # The receiver's region knows a send only once it has left the sender's outbox.
    until(lambda: len(other.items("list")) == len(ids))
    identities = [other.attach(message_id)[1] for message_id in ids]
    assert [received[1] for received in identities] == ids
    assert identities[2][2] >= identity[2] + 300
    assert other.items("list") == ["a", "b", "c"]


def a_refused_send_is_retried_unless_the_refusal_is_final(case):
    agent, other = case.agent(), case.agent("other")

    def send(name, final):
        outcome = "refuse_finally" if final else "refuse"
        return ["send", other.target(["run", case.plan(name, outcome, outcome)]), 0]

    agent.run(send("final", True), send("retried", False))
    letters = until(lambda: case.grid.admin("dead-letter", "list", "--agent", str(other)))
    assert len(letters) == 1
    assert (len(case.lines("final")), len(case.lines("retried"))) == (1, 2)


def schedules_and_named_sends_are_set_replaced_and_cancelled(case):
    agent, other = case.agent(), case.agent("other")
    add, year_2100_ms = other.target(["add", 1]), 4_102_444_800_000
    bounds = [year_2100_ms, year_2100_ms + 10**10]
    agent.run(
        ["schedule", "calendar", add, ["0 9 * * MON", "Asia/Tokyo"], "all", bounds],
        ["schedule", "period", add, 5000, "skip", bounds],
        ["schedule", "cancelled", add, LONG_MS, "once", None],
        ["send_named", "withdrawn", add, LONG_MS],
        ["send_named", "replaced", add, LONG_MS],
    )
    agent.run(
        ["cancel_schedule", "cancelled"],
        ["cancel_send", "withdrawn"],
        ["send_named", "replaced", other.target(["push", "list", "now"]), 0],
    )
    assert until(lambda: other.items("list")) == ["now"]
    listed = case.grid.admin("schedule", "list", "--agent", str(agent))
    fields = ["name", "cron", "zone", "period_ms", "missed", "start_ms", "until_ms"]
    assert [[schedule[field] for field in fields] for schedule in listed] == [
        ["calendar", "0 9 * * MON", "Asia/Tokyo", None, "all", *bounds],
        ["period", None, None, 5000, "skip", *bounds],
    ]
    assert agent.reason(["schedule", "invalid", add, ["never", "UTC"], "once", None]) == "SCHEDULE_MALFORMED"
    assert agent.reason(["schedule", "invalid", add, 1, "once", None]) == "SCHEDULE_MALFORMED"
    agent.run(["schedule", "ticking", add, 100, "once", None])
    until(lambda: other.read(["count"])[0] >= 2)
    agent.run(["delete_self"])
    assert case.grid.admin("schedule", "list", "--agent", str(agent)) == []


def records_reach_the_subscribers_in_all_languages(case):
    agent, before_ms = case.agent(), time.time() * 1000
    keyed = case.agent("keyed").key
    assert agent.reason(["publish", "unknown", None, "note", "lost"]) == "UNKNOWN_TOPIC"
    steps = [
        ["publish", "records", key, form, "é"] for key in [None, keyed] for form in ["note", "json", "bytes"]
    ]
    agent.run(*steps, ["publish", "records", keyed, "tombstone", ""], ["emit", "ann"])
    last = {"main": ["conformance.v1.Event", "\x12\x05\n\x03ann"], "keyed": [None, None]}
    for name, record in last.items():
        subscribers = [case.agent(name, language=language) for language in LANGUAGES]
        for subscriber in subscribers:
            until(lambda subscriber=subscriber: len(subscriber.items("received")) == 4)
        received = [subscriber.items("received") for subscriber in subscribers]
        assert received == 3 * received[:1]
        [text, [topic, partition, _, time_ms]], *others = received[0]
        assert (text, topic, partition) == ("é", "records", 0) and time_ms > before_ms - 10_000
        assert others == [[None, '["é"]'], [None, "é"], record]


CASES = [
    a_call_chain_passes_through_all_languages,
    errors_of_calls_can_be_caught_or_become_refusals,
    parallel_calls_overlap_and_keep_their_order,
    a_call_that_still_waits_at_its_timeout_is_cancelled,
    a_reentrant_agent_lets_its_own_chain_in,
    sends_keep_their_order_and_have_the_ids_that_their_sender_gets,
    a_refused_send_is_retried_unless_the_refusal_is_final,
    schedules_and_named_sends_are_set_replaced_and_cancelled,
    records_reach_the_subscribers_in_all_languages,
]
