"""Earlier programs, and the arguments of scripts that run a program.

As a program, builds the given commits, so that tests find them in the cache.
"""

import argparse
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from support.tools import ROOT, install_once


def binary_of(earlier: str) -> Path:
    """Returns the path of a binary. Builds it if `earlier` is a commit."""
    if Path(earlier).is_file():
        return Path(earlier).resolve()
    commit = subprocess.check_output(["git", "rev-parse", "--verify", earlier], cwd=ROOT, text=True).strip()

    def build(folder):
        with tempfile.TemporaryDirectory() as source:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            subprocess.run(["tar", "-x"], input=archive, cwd=source, check=True)
            options = ["--release", "--locked", "--config=profile.release.debug=false", "--target-dir=target"]
            subprocess.run(["cargo", "build", *options], cwd=source, check=True)
            folder.mkdir()
            shutil.copy(f"{source}/target/release/afdg", folder)

    return install_once(f"afdg-{commit}", build) / "afdg"


def imitate_earlier(afdg: Path, folder: Path) -> Path:
    """Returns a script that runs `afdg` as a program of the previous format version."""
    version = int(
        re.search(r" FORMAT_VERSION: u32 = (\d+)", (ROOT / "crates/types/src/limits.rs").read_text())[1]
    )
    script = folder / "earlier"
    script.write_text(
        f'#!/bin/sh\nAFDG_TEST_FORMAT_VERSION={version - 1} exec {shlex.quote(str(afdg))} "$@"\n'
    )
    script.chmod(0o755)
    return script


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--afdg", required=True, type=lambda path: Path(path).resolve())
    return parser


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        print(binary_of(argument))
