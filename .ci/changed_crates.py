"""Prints cargo's arguments for the crates that differ from a commit: one line for clippy, one for the tests.

Prints nothing if no crate has changed. Crates that only depend on a changed one are not included.
"""

import json
import subprocess
import sys
from pathlib import Path

# The test programs of these crates start grids, and take many minutes. Their unit tests are included.
SLOW = {"afdg-cli", "afdg-tests"}
# These folders are within a crate's, but are not its sources.
ELSEWHERE = [":!tests/e2e", ":!tests/fixtures", ":!tests/fuzz", ":!*.md"]


def list_files(*arguments: str) -> list[Path]:
    names = subprocess.check_output(["git", *arguments, "-z", "--", *ELSEWHERE], text=True)
    return [Path.cwd() / name for name in names.split("\0") if name]


def main() -> None:
    files = list_files("diff", "--name-only", "--no-renames", sys.argv[1])
    files += list_files("ls-files", "--others", "--exclude-standard")
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
    crates = {Path(crate["manifest_path"]).parent: crate for crate in metadata["packages"]}
    folders = {next((folder for folder in file.parents if folder in crates), None) for file in files}
    changed = [crate for folder, crate in crates.items() if folder in folders]
    if not changed:
        return
    packages = [f"--package={crate['name']}" for crate in changed]
    targets = [target for crate in changed if crate["name"] not in SLOW for target in crate["targets"]]
    tests = [f"--test={target['name']}" for target in targets if "test" in target["kind"]]
    print(*packages)
    print(*packages, "--lib", "--bins", *tests)


if __name__ == "__main__":
    main()
