"""Entities, errors, limits, events, streams, and the values of the context."""

import contextlib
import json
import time

from .grid import reasons

MASK = 2**64 - 1
GAMMA = 0x9E3779B97F4A7C15
MULTIPLIERS = [0xBF58476D1CE4E5B9, 0x94D049BB133111EB]


def lists_change_within_a_turn_and_stay(case):
    agent = case.agent()
    items = ["a", 2**40, -1.5, True, {"nested": [1, None, "é"]}]
    agent.run(*(["push", "list", item] for item in items))
    assert agent.read(["len", "list"], ["range", "list", 0, 99], ["get", "list", 5]) == [5, items, None]
    results = agent.run(["set", "list", 1, "b"], ["get", "list", 1], ["truncate", "list", 3], ["len", "list"])
    assert results == [None, "b", None, 3]
    assert agent.read(["range", "list", 1, 3], ["range", "list", 2, 1]) == [["b", -1.5], []]
    assert agent.run(["replace", "list", "c"], ["range", "list", 0, 9])[1] == ["c"]
    assert agent.run(["clear", "list"], ["len", "list"], ["get", "list", 0]) == [None, 0, None]
    assert agent.reason(["set", "list", 0, "d"]) == "INDEX_OUT_OF_RANGE"


def a_value_that_comes_in_advance_follows_every_change(case):
    for kind in ["Holding", "Releasing", "Reentrant"]:
        agent = case.agent(kind=kind)
        assert agent.run(["count"], ["add", 2], ["add", 3], ["count"]) == [0, 2, 5, 5]
        for change, count in [
            (["set", "count", 0, 7], 7),
            (["push", "count", 8], 7),
            (["truncate", "count", 0], 0),
            (["push", "count", 9], 9),
            (["replace", "count", 10], 10),
            (["clear", "count"], 0),
        ]:
            assert agent.run(change, ["count"]) == [None, count], change
        assert agent.run(["add", 4]) == [4]
        assert agent.run(["delete_self"], ["add", 1]) == [None, 1]


def entities_are_listed_with_the_changes_of_the_turn(case):
    agent = case.agent()
    agent.run(*(["push", key, 1] for key in ["order/b", "order/aa", "order/é", "other"]))
    assert agent.run(
        ["push", "order/c", 1],
        ["clear", "order/b"],
        ["entities", "order/"],
        ["entities_page", "order/", None, 2],
        ["entities_page", "order/", "order/c", 2],
    )[2:] == [["order/aa", "order/c", "order/é"], [["order/aa", "order/c"], "order/c"], [["order/é"], None]]
    agent.run(["delete_self"])
    assert agent.read(["entities", ""]) == [[]]


def refusals_and_exceptions_discard_the_turn(case):
    agent = case.agent()
    changes = [["add", 1], ["push", "list", 1], ["len", "list"], ["push", "list", 2]]
    error = agent.error(*changes, ["refuse", 5, "GONE", False])
    assert (error["code"], error["reason"], error["message"]) == ("not_found", "GONE", "the script says so")
    assert error["metadata"] == {"detail": "é"}
    assert agent.error(["refuse", 9, "NEVER", True])["metadata"] == {"detail": "é", "final_refusal": "true"}
    error = agent.error(*changes, ["throw"])
    assert error["reason"] == "HANDLER_PANICKED"
    assert agent.read(["entities", ""]) == [[]]


def unreadable_and_unwritable_items_can_be_handled(case):
    agent = case.agent()
    agent.run(["replace", "count", "no number"])
    results = agent.run(["try", [["count"]]], ["try", [["unwritable"]]], ["get", "count", 0])
    assert reasons(results) == ["ITEM_UNREADABLE", "ITEM_UNWRITABLE", "no number"]
    assert agent.reason(["count"]) == "ITEM_UNREADABLE"
    assert agent.reason(["unwritable"]) == "ITEM_UNWRITABLE"


def limits_fail_the_turn(case):
    agent = case.agent()
    nothing = case.agent("other").target()
    assert agent.reason(["add", 1], ["push", "list", "x" * 2**20]) == "TURN_TOO_LARGE"
    assert agent.reason(["push", "k" * 256, 1]) == "ITEM_UNWRITABLE"
    assert agent.reason(["try", [["len", ""]]]) == "ITEM_UNWRITABLE"
    assert agent.reason(["repeat", 257, [["cancel_schedule", "any"]]]) == "TURN_TOO_LARGE"
    assert agent.reason(["repeat", 10_001, [["publish", "records", None, "bytes", ""]]]) == "TURN_TOO_LARGE"
    assert agent.reason(["send", nothing, 367 * 86_400_000]) == "REQUEST_MALFORMED"
    assert agent.reason(["sleep", 3_600_001]) == "INTERNAL"
    assert agent.read(["entities", ""]) == [[]]


def read_only_methods_change_nothing(case):
    agent, other = case.agent(), case.agent("other")
    add = other.target(["add", 1])
    for step in [
        ["add", 1],
        ["push", "list", 1],
        ["set", "list", 0, 1],
        ["truncate", "list", 0],
        ["clear", "list"],
        ["delete_self"],
        ["emit", 1],
        ["restart", 1],
        ["call", add],
        ["send", add, 0],
        ["send_named", "name", add, 0],
        ["schedule", "name", add, 1000, "once", None],
        ["cancel_schedule", "name"],
        ["publish", "records", None, "note", ""],
        ["run", case.plan("action")],
        case.promise("promise"),
        ["sleep", 1],
        ["complete", "name", ""],
        ["reset", "name"],
    ]:
        assert agent.reason(["try", [step]], method="Read") == "INTERNAL", step
    assert agent.read(["call", other.target(["count"], method="Read")], ["entities", ""]) == [[0], []]
    assert case.lines("action") == []


def one_random_number_reveals_no_other(case):
    """With SplitMix64, the first number of a turn reveals its others, and the seeds of the next turns."""
    agent = case.agent()
    numbers, later = ([int(number) for number in agent.run(*40 * [["random"]])] for _ in range(2))
    state = unmix(numbers[0])
    of_leader = unmix((state - GAMMA) & MASK)
    guesses = {mix((state + step * GAMMA) & MASK) for step in range(1, 40)}
    guesses |= {mix((mix((of_leader + turn * GAMMA) & MASK) + GAMMA) & MASK) for turn in range(1, 10_000)}
    assert len({*numbers, *later}) == 80 and not guesses & {*numbers, *later}


def the_context_names_the_message_and_its_origin(case):
    agent, before_ms = case.agent(), time.time() * 1000
    first, _, again = agent.run(["identity"], ["len", "list"], ["identity"])
    assert first == again and first[0] == agent.key
    assert before_ms - 10_000 < first[2] < time.time() * 1000 + 10_000
    asking = [["origin", "language"], ["origin", "other"]]
    assert agent.run(*asking) == [[None, None], [None, None]]
    call = ["call", case.agent("other").target(*asking)]
    results = agent.run(*asking, call, http=case.grid.known_client, headers={"afdg-meta-Language": "ja"})
    expected = [["token:ann", "ja"], ["token:ann", None]]
    assert results == [*expected, expected]


def events_are_stored_folded_and_restarted(case):
    agent = case.agent()
    assert agent.read(["state"]) == [[{"total": 0, "name": ""}, 0]]
    identity, *states = agent.run(["identity"], ["emit", 2**40], ["emit", "ann"], ["emit", -1])
    state = {"total": 2**40 - 1, "name": "ann"}
    assert states == [{"total": 2**40, "name": ""}, {"total": 2**40, "name": "ann"}, state]
    assert agent.read(["events", 1, 9]) == [[[identity[2], "ann"], [identity[2], -1]]]
    assert agent.read(["get", "state", 0], ["get", "state_version", 0]) == [state, 1]
    # Another version has stored the state. Only a writing turn stores the new fold.
    agent.run(["replace", "state", {"total": 0, "name": "outdated"}], ["replace", "state_version", 2])
    assert agent.read(["state"], ["get", "state_version", 0]) == [[state, 3], 2]
    assert agent.run(["state"], ["get", "state_version", 0], ["get", "state", 0]) == [[state, 3], 1, state]
    assert agent.run(["replace", "state", "unreadable"], ["state"])[1] == [state, 3]
    assert agent.run(["restart", 5], ["state"])[1] == [{"total": 5, "name": ""}, 1]
    plain = case.agent("plain")
    assert plain.reason(["replace", "state", {"total": 1, "name": ""}], ["emit", 1]) == "ITEM_UNREADABLE"


def streams_follow_a_list_until_their_end(case):
    agent = case.agent()
    agent.run(["push", "lines", "a"], ["push", "lines", "b"])
    with watch(agent, "follow") as events:
        assert [next(events), next(events)] == [("0", "a"), ("1", "b")]
        agent.run(["push", "lines", "c"])
        assert next(events) == ("2", "c")
        agent.run(["repeat", 300, [["push", "lines", "d"]]], ["add", 3])
        assert list(events) == [*((str(index), "d") for index in range(3, 303)), "end"]
    with watch(agent, "follow", cursor="301") as events:
        assert list(events) == [("302", "d"), "end"]
    with watch(agent, "numbers", cursor="1") as events:
        assert list(events) == [("2", "2"), ("3", "3"), "end"]
    with watch(agent, "follow", cursor="303") as events:
        assert list(events) == ["CURSOR_OUT_OF_RANGE"]


def streams_that_read_their_origin_share_no_run(case):
    agent = case.agent()
    with watch(agent, "follow", unit="m") as metres, watch(agent, "follow", unit="s") as seconds:
        for index in "012":
            agent.run(["push", "lines", "5"])
            assert (next(metres), next(seconds)) == ((index, "5m"), (index, "5s"))


def streams_of_the_latest_value_skip_repeats(case):
    agent = case.agent()
    with watch(agent, "latest") as events:
        first = next(events)
        agent.run(["push", "list", 1])
        agent.run(["add", 4])
        second = next(events)
    assert (first[1], second[1]) == ("0", "4")
    return first, second


CASES = [
    lists_change_within_a_turn_and_stay,
    a_value_that_comes_in_advance_follows_every_change,
    entities_are_listed_with_the_changes_of_the_turn,
    refusals_and_exceptions_discard_the_turn,
    unreadable_and_unwritable_items_can_be_handled,
    limits_fail_the_turn,
    read_only_methods_change_nothing,
    one_random_number_reveals_no_other,
    the_context_names_the_message_and_its_origin,
    events_are_stored_folded_and_restarted,
    streams_follow_a_list_until_their_end,
    streams_that_read_their_origin_share_no_run,
    streams_of_the_latest_value_skip_repeats,
]


def mix(z):
    z = (z ^ z >> 30) * MULTIPLIERS[0] & MASK
    z = (z ^ z >> 27) * MULTIPLIERS[1] & MASK
    return z ^ z >> 31


def unmix(z):
    z = (z ^ z >> 31 ^ z >> 62) * pow(MULTIPLIERS[1], -1, 2**64) & MASK
    z = (z ^ z >> 27 ^ z >> 54) * pow(MULTIPLIERS[0], -1, 2**64) & MASK
    return z ^ z >> 30 ^ z >> 60


@contextlib.contextmanager
def watch(agent, mode, cursor=None, unit=None):
    """Yields an iterator over the messages as (cursor, text), and over "end" or the reason of an error."""

    def events(response):
        if response.is_error:
            yield json.loads(response.read())["details"][0]["debug"]["reason"]
            return
        name = None
        for line in response.iter_lines():
            field, _, value = line.partition(": ")
            if field == "event":
                name = value
            elif field == "data" and name == "end":
                yield name
            elif field == "data" and name == "failure":
                yield json.loads(value)["details"][0]["debug"]["reason"]
            elif field == "data":
                index, _, generation = json.loads(value)["cursor"].partition(".list-")
                assert bool(generation) == (mode == "follow")
                yield index, json.loads(value)["text"]

    url, query = f"/conformance.v1.{agent.type}/Watch", {"key": agent.key, "mode": mode}
    headers = {name: value for name, value in [("afdg-cursor", cursor), ("afdg-meta-unit", unit)] if value}
    with agent.case.grid.http.stream("GET", url, params=query, headers=headers) as response:
        yield events(response)
