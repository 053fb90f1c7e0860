"""Checks in the output of `cargo test --workspace` that no test was left out."""

import collections
import pathlib
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator

# Raise these numbers when you add tests. Lower one only together with the removal of what its tests prove.
TESTS_MIN = 2537
FAIL_POINT_CASES_MIN = 75

TEST = re.compile(r"^\s*#\[(?:tokio::)?test\b.*\n(?:\s*#\[.*\n)*\s*(?:async )?fn (\w+)", re.MULTILINE)
PASSED = re.compile(r"^test (?:\S+::)?(\w+)(?: - should panic)? \.\.\. ok$", re.MULTILINE)
# These tools have the form of a test: one measures, the other writes a fixture.
IGNORED = {"the_time_that_a_digest_takes", "store_a_backup"}
FENCE = re.compile(r"^\s*//[/!] ```(.*)", re.MULTILINE)
# These are sources of other projects, which tests/e2e builds.
ELSEWHERE = [":!cli/template", ":!tests/fixtures"]


def tracked(pattern: str) -> list[pathlib.Path]:
    output = subprocess.check_output(["git", "ls-files", "--", pattern, *ELSEWHERE], text=True)
    return [pathlib.Path(name) for name in output.splitlines()]


def missing_tests(output: str) -> Iterator[str]:
    """Finds tests that are ignored, in a file without `mod`, or in a target with `test = false`."""
    written = collections.Counter(name for file in tracked("*.rs") for name in TEST.findall(file.read_text()))
    for name in written - collections.Counter(PASSED.findall(output)):
        if name not in IGNORED:
            yield f"the test {name} did not run"


def missing_doctests() -> Iterator[str]:
    for manifest in tracked("*/Cargo.toml"):
        if tomllib.loads(manifest.read_text()).get("lib", {}).get("doctest", True):
            continue
        for file in manifest.parent.glob("src/**/*.rs"):
            if {"", "rust", "no_run"} & set(FENCE.findall(file.read_text())[::2]):
                yield f"{file} has an example, but {manifest} says `doctest = false`"


def main() -> None:
    output = pathlib.Path(sys.argv[1]).read_text()
    tests = sum(map(int, re.findall(r"^test result: ok\. (\d+) passed", output, re.MULTILINE)))
    cases = sum(map(int, re.findall(r"^fail points: (\d+) passed", output, re.MULTILINE)))
    problems = [*missing_tests(output), *missing_doctests()]
    if tests < TESTS_MIN:
        problems.append(f"{tests} tests have run instead of at least {TESTS_MIN}")
    if cases < FAIL_POINT_CASES_MIN:
        problems.append(f"{cases} cases of fail points have run instead of at least {FAIL_POINT_CASES_MIN}")
    if problems:
        sys.exit("\n".join(problems))
    print(f"all {tests} tests and {cases} cases of fail points have run")


if __name__ == "__main__":
    main()
