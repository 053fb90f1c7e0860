"""docs/reference/planted-bugs.md, from the list of bugs and their known seeds."""

from reference.markdown import code, page, source_link, table
from reference.sources import items, read, require, require_same

BUGS = "crates/types/src/planted.rs"
SEEDS = "tests/sim/known-seeds.txt"
INTRODUCTION = """
These {count} bugs are planted on purpose, to show that the [checks](../internals/testing.md) find them. \
Only development builds of this workspace contain them, and only the checks can switch them on.

The simulator's option `--bugs` plants one bug at a time, simulates the seed that is known to find it, and \
prints the check that has failed. If a change of the code makes that seed miss the bug, it tries other \
seeds. Bugs without a seed name the check that finds them.
"""


def generate() -> str:
    bugs = {name: doc for doc, name in items(BUGS, "bugs!", r'\w+ = "([\w-]+)";')}
    seeds = dict(line.split(maxsplit=1) for line in read(SEEDS).splitlines())
    require_same(bugs, seeds, SEEDS)
    for name, doc in bugs.items():
        require(doc, f"{BUGS}: `{name}` has no doc comment")
    return page(
        "Planted bugs",
        f"{source_link(BUGS)} and {source_link(SEEDS)}",
        INTRODUCTION.format(count=len(bugs)),
        table(
            ["bug", "description", "found by"],
            [(code(bug), bugs[bug], describe(seeds[bug])) for bug in sorted(bugs)],
        ),
    )


def describe(found_by: str) -> str:
    return f"seed {found_by}" if found_by.isdigit() else code(found_by)
