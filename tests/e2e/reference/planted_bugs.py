"""docs/reference/planted-bugs.md, from the list of bugs and the simulator's scenarios."""

import tomllib

from reference.markdown import code, page, source_link, table
from reference.sources import items, read, require, require_same

BUGS = "crates/types/src/planted.rs"
SCENARIOS = "tests/sim/scenarios.toml"
INTRODUCTION = """
These {count} bugs are planted on purpose, to show that the [checks](../internals/testing.md) find them. \
Only development builds of this workspace contain them, and only the checks can switch them on.

The simulator's option `--bugs` plants one bug at a time, simulates up to five new seeds of its \
scenario, and prints the check that has failed. Some bugs are left to other programs.
"""


def generate() -> str:
    bugs = {name: doc for doc, name in items(BUGS, "bugs!", r'\w+ = "([\w-]+)";')}
    known = tomllib.loads(read(SCENARIOS))
    scenarios = known["scenarios"]
    found_by = {bug: code(check) for check, names in known["checks"].items() for bug in names}
    for name, scenario in scenarios.items():
        found_by |= dict.fromkeys(scenario["finds"], f"scenario {code(name)}")
    require_same(bugs, found_by, SCENARIOS)
    for name, doc in bugs.items():
        require(doc, f"{BUGS}: `{name}` has no doc comment")
    return page(
        "Planted bugs",
        f"{source_link(BUGS)} and {source_link(SCENARIOS)}",
        INTRODUCTION.format(count=len(bugs)),
        table(
            ["bug", "description", "found by"],
            [(code(bug), bugs[bug], found_by[bug]) for bug in sorted(bugs)],
        ),
        table(["scenario", "what happens"], [(code(name), it["about"]) for name, it in scenarios.items()]),
    )
