"""The steps of test_isolation.py that have ended or blocked the workers of similar systems."""

from workers.rogues import PANICKED, Rogue, expect

ACTION_FAILED = "ACTION_FAILED"
# The act, its place, its argument, and its result.
SUCCESSES = [
    ("flood", "handler", "", "printed"),
    ("read-input", "action", "", "0 bytes"),
    ("interrupt-child", "action", "", "SIGINT"),
    ("return-mib", "handler", 3, "x" * (3 << 20)),
]
# The act, its place, its argument, and the reason and a text of its error.
FAILURES = [
    ("recurse", "handler", "", PANICKED, "recurse"),
    ("throw-cycle", "handler", "", PANICKED, "first"),
    ("throw-unprintable", "handler", "", PANICKED, ""),
    ("throw-unprintable", "action", "", ACTION_FAILED, ""),
    ("throw-mib", "handler", 1, PANICKED, "long ü"),
    ("throw-mib", "action", 1, ACTION_FAILED, "long ü"),
    ("throw-surrogate", "handler", "", PANICKED, "of ü"),
    ("throw-surrogate", "action", "", ACTION_FAILED, "of ü"),
    ("refuse-surrogate", "handler", "", "HALF", "of ü"),
    ("return-mib", "handler", 5, "TURN_TOO_LARGE", "the response"),
]
OWN_SUCCESSES = {
    "python": [("use-pool", "thread", "fork", "POOLED")],
    "typescript": [("return-surrogate", "handler", "", "half \ufffd of ü")],
}
OWN_FAILURES = {
    "python": [
        ("return-surrogate", "handler", "", PANICKED, "surrogates"),
        *(
            ("throw-builtin", place, name, PANICKED if place == "handler" else ACTION_FAILED, name)
            for name in ["SystemExit", "StopIteration", "CancelledError"]
            for place in ["handler", "action", "thread"]
        ),
    ],
    "typescript": [
        ("throw-nothing", "handler", "", PANICKED, "undefined"),
        ("reject-unhandled", "handler", "", PANICKED, "nobody waits"),
    ],
}
# Twice these numbers are too large for the language's integers.
HALF_OF_TOO_LARGE = {"python": 2**62, "typescript": 2**52}


def check(rogue: Rogue) -> None:
    for act, place, argument, result in SUCCESSES + OWN_SUCCESSES[rogue.language]:
        assert (found := rogue.do(act, place, argument)) == result, f"{act}: {found[:200]}"
    for act, place, argument, reason, text in FAILURES + OWN_FAILURES[rogue.language]:
        expect(rogue.fail(act, place, argument), reason, text)
    check_context_variables(rogue)
    check_large_integers(rogue)
    expect(rogue.client.failure(rogue.agent(), "WaitOutside"), PANICKED, "ctx.run")
    expect(rogue.client.failure(rogue.agent(), "TimeOut"), "ACTION_TIMED_OUT")


def check_context_variables(rogue: Rogue) -> None:
    """An action sees those of its handler, and the next turn does not."""
    for place in ["action", "thread"] if rogue.language == "python" else ["action"]:
        agent = rogue.agent()
        found = rogue.client.call(agent, "Do", act="tenant", place=place).value
        assert found == agent.partition("/")[2], f"the {place} of {agent} has the tenant {found}"
    assert rogue.do("tenant") == "nobody"


def check_large_integers(rogue: Rogue) -> None:
    """A number is exact, or else an error."""
    half = HALF_OF_TOO_LARGE[rogue.language]
    assert rogue.client.call(rogue.agent(), "Double", number=half - 1).value == 2 * half - 2
    expect(rogue.client.failure(rogue.agent(), "Double", number=half), PANICKED, "'value'")
    if rogue.language == "typescript":
        expect(rogue.client.failure(rogue.agent(), "Double", number=2**53 + 1), "REQUEST_MALFORMED", "bigint")
