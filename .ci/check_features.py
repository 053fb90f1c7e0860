"""Checks that builds share their crates, and that no feature for tests reaches a program that ships.

Cargo compiles a crate, and all that depend on it, once for each set of features that a command selects.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator

FOR_TESTS = {"afdg-types": "planted-bugs", "tokio": "test-util"}
# It can't depend on tests/features: cargo would select those features for build scripts, but only in tests.
BUILD_DEPENDENCY = "afdg-agent-build"
HOST = subprocess.check_output(["rustc", "--print=host-tuple"], text=True).strip()
SHIPPED = ["afdg-cli", "afdg-example-node", "afdg-client"]


def crates(edges: str, *selection: str) -> set[str]:
    """Returns `NAME VERSION FEATURES` for each crate that a command compiles."""
    command = ["cargo", "tree", "--locked", f"--edges={edges}", "--prefix=none", "--format={p} {f}"]
    # With a target, cargo lists a crate for build scripts apart from the same crate for the program.
    output = subprocess.check_output([*command, f"--target={HOST}", *selection], text=True)
    return {re.sub(r" \([^)]*\)", "", line).strip() for line in output.splitlines() if line}


def differences(command: str, selected: set[str], shared: set[str]) -> Iterator[str]:
    for crate in sorted(selected - shared):
        same = [other for other in shared if other.split()[:2] == crate.split()[:2]]
        if same:
            yield f"{command} compiles `{crate}` instead of `{same[0]}`"


def development_problems() -> Iterator[str]:
    workspace = crates("normal,build,dev", "--workspace")
    yield from differences("cargo run", crates("normal,build"), workspace)
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--format-version=1", "--no-deps"]))
    for name in (package["name"] for package in metadata["packages"]):
        if name != BUILD_DEPENDENCY:
            below = {crate for crate in crates("normal,build,dev", "-p", name) if crate.split()[0] != name}
            yield from differences(f"cargo test -p {name}", below, workspace)


def shipping_problems() -> Iterator[str]:
    for program in SHIPPED:
        for name, _, *features in (crate.split() for crate in crates("normal", "-p", program)):
            if FOR_TESTS.get(name) in "".join(features).split(","):
                yield f"{program} has the feature {FOR_TESTS[name]} of {name}, which is only for tests"
    linked = "normal,no-proc-macro"
    afdg = crates(linked, "-p", "afdg-cli")
    # The first is an author's program. The second is the build of the release tier.
    for selection in ["-p afdg-example-node", "-p afdg-cli -p afdg-tests"]:
        yield from differences(f"cargo build {selection}", crates(linked, *selection.split()), afdg)


def main() -> None:
    problems = [f"{problem}: see tests/features" for problem in development_problems()]
    problems += shipping_problems()
    if problems:
        sys.exit("\n".join(problems))
    print("all development builds select the same features, and no feature for tests ships")


if __name__ == "__main__":
    main()
