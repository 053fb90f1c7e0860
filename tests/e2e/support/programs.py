"""Earlier programs, and the arguments of scripts that run a program.

As a program, builds the previous release, so that tests find it in the cache.
"""

import argparse
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

from support.tools import CACHE, ROOT, install_once, lock

# The last commit of 0.1.3. Rolling updates begin there.
PREVIOUS_RELEASE = "c0c67ee7"
# Optimizes for size, which builds faster than a release. Don't compare speeds with these programs.
CHEAP_PROFILE = ["debug=false", 'opt-level="z"']


def binary_of(earlier: str) -> Path:
    """Returns the path of a binary. Builds it if `earlier` is a commit."""
    if Path(earlier).is_file():
        return Path(earlier).resolve()
    commit = subprocess.check_output(["git", "rev-parse", "--verify", earlier], cwd=ROOT, text=True).strip()

    def build(folder):
        # The commits share most outside crates.
        target = CACHE / "earlier-target"
        with lock(target.name), tempfile.TemporaryDirectory() as source:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            # With the commit's times, cargo would take the crates of another commit for up to date.
            subprocess.run(["tar", "-x", "--touch"], input=archive, cwd=source, check=True)
            options = ["--release", "--locked", "--package=afdg-cli", f"--target-dir={target}"]
            profile = [f"--config=profile.release.{setting}" for setting in CHEAP_PROFILE]
            subprocess.run(["cargo", "build", *options, *profile], cwd=source, check=True)
            folder.mkdir()
            shutil.copy(target / "release/afdg", folder)

    return install_once(f"afdg-{commit}", build) / "afdg"


def newest_format() -> int:
    """Returns the newest format version of the checkout."""
    [version] = re.findall(r" FORMAT_VERSION: u32 = (\d+)", (ROOT / "crates/types/src/limits.rs").read_text())
    return int(version)


def imitate_earlier(afdg: Path, folder: Path) -> Path:
    """Returns a script that runs `afdg` with the previous format version."""
    script, version = folder / "earlier", newest_format() - 1
    script.write_text(f'#!/bin/sh\nAFDG_TEST_FORMAT_VERSION={version} exec {shlex.quote(str(afdg))} "$@"\n')
    script.chmod(0o755)
    return script


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--afdg", required=True, type=lambda path: Path(path).resolve())
    return parser


if __name__ == "__main__":
    print(binary_of(PREVIOUS_RELEASE))
