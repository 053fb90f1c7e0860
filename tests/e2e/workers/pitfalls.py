"""The steps of `isolation` that have ended or blocked the workers of similar systems."""

from workers.rogues import PANICKED, Rogue, expect

ACTION_FAILED, UNWRITABLE = "ACTION_FAILED", "ITEM_UNWRITABLE"
# The act, its place, its argument, and its result.
SUCCESSES = [
    ("flood", "handler", "", "printed"),
    ("read-input", "action", "", "0 bytes"),
    ("interrupt-child", "action", "", "SIGINT"),
    ("return-mib", "handler", 3, "x" * (3 << 20)),
    ("tenant", "handler", "", "nobody"),
]
# The act, its place, its argument, and the reason and a text of its error.
FAILURES = [
    ("recurse", "handler", "", PANICKED, ""),
    ("throw-cycle", "handler", "", PANICKED, "first"),
    ("throw-unprintable", "handler", "", PANICKED, ""),
    ("throw-unprintable", "action", "", ACTION_FAILED, ""),
    ("throw-mib", "handler", 1, PANICKED, "long ü"),
    ("throw-mib", "action", 1, ACTION_FAILED, "long ü"),
    ("throw-surrogate", "handler", "", PANICKED, "of ü"),
    ("throw-surrogate", "action", "", ACTION_FAILED, "of ü"),
    ("refuse-surrogate", "handler", "", "HALF", "of ü"),
    ("return-mib", "handler", 5, "MESSAGE_TOO_LARGE", ""),
]
OWN_SUCCESSES = {
    "python": [("use-pool", "thread", "fork", "POOLED")],
    "typescript": [("throw-later", "handler", "", "returned")],
}
OWN_FAILURES = {
    "python": [
        ("throw-builtin", place, name, PANICKED if place == "handler" else ACTION_FAILED, name)
        for name in ["SystemExit", "KeyboardInterrupt", "StopIteration", "CancelledError"]
        for place in ["handler", "action", "thread"]
    ],
    "typescript": [
        ("throw-nothing", "handler", "", PANICKED, "undefined"),
        ("reject-unhandled", "handler", "", PANICKED, ""),
    ],
}
# Twice these numbers are too large for the language's integers.
HALF_OF_TOO_LARGE = {"python": 2**62, "typescript": 2**52}


def check(rogue: Rogue) -> None:
    for act, place, argument, result in SUCCESSES + OWN_SUCCESSES[rogue.language]:
        assert (found := rogue.do(act, place, argument)) == result, f"{act}: {found[:200]}"
    for act, place, argument, reason, text in FAILURES + OWN_FAILURES[rogue.language]:
        expect(rogue.fail(act, place, argument), reason, text)
