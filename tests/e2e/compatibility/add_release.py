"""Adds the fixtures of a release to tests/fixtures/releases. Takes about four minutes.

tests/e2e/run --python -m compatibility.add_release NAME --checkout FOLDER
"""

import argparse
import re
import shutil
import tempfile
from pathlib import Path

from connect_cases.commands import run

from compatibility import app_data, data_folders, exports, interface, open_transactions
from compatibility.programs import Programs, output
from support.release import CHECKOUT, RELEASES, Release, read_files
from support.tools import ROOT

# The internal services may change, because only servers use them.
PUBLIC_PROTOS = ["afdg/*.proto", "afdg/v*/*.proto", "afdg/admin/**/*.proto", "google/**/*.proto"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("name", help="the release's commit or tag")
    parser.add_argument("--checkout", type=Path, default=ROOT, help="its source; default: this checkout")
    parser.add_argument("--afdg", type=Path, help="its program; default: CHECKOUT/target/debug/afdg")
    parser.add_argument(
        "--node", type=Path, help="its region node for tests; default: afdg-stress beside AFDG"
    )
    arguments = parser.parse_args()
    checkout = arguments.checkout.resolve()
    afdg = (arguments.afdg or checkout / "target/debug/afdg").resolve()
    node = (arguments.node or afdg.with_name("afdg-stress")).resolve()
    target = RELEASES / arguments.name
    if target.exists():
        parser.error(f"{target} exists; the fixtures of a release never change")
    for program in [afdg, node]:
        if not program.is_file():
            parser.error(f"{program} does not exist; build it first")

    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        fixtures = folder / "fixtures"
        fixtures.mkdir()
        release, programs = Release(fixtures), Programs(afdg, node, folder)
        release.protos.write(read_files(checkout / "proto", PUBLIC_PROTOS))
        release.project.write(new_project(afdg, checkout, folder, arguments.name))
        for language in ["python", "typescript"]:
            release.project_in(language).write(new_project_in(language, afdg, checkout, folder / language))
        release.exports.write_text("".join(f"{line}\n" for line in sorted(exports.collect(checkout))))
        lines = interface.without_grid(afdg, checkout, folder) | interface.of_grid(programs)
        release.interface.write_text("".join(f"{line}\n" for line in sorted(lines)))
        programs.set_clock(minutes=0)
        release.data.write(data_folders.record(programs))
        programs.set_clock(minutes=0)
        release.app_data.write(app_data.record(programs))
        programs.set_clock(minutes=0)
        release.open_transactions.write(open_transactions.record(programs))
        shutil.copytree(fixtures, target)
    print(f"added {target}")


def new_project(afdg: Path, checkout: Path, folder: Path, release: str) -> dict[str, bytes]:
    # The projects of all releases share a target directory, so each needs its own name.
    project = folder / f"shop-{re.sub('[^a-z0-9]', '', release.lower())}"
    output(afdg, "new", project, "--path", checkout)
    return {name: text.replace(bytes(checkout), CHECKOUT) for name, text in read_files(project).items()}


def new_project_in(language: str, afdg: Path, checkout: Path, folder: Path) -> dict[str, bytes]:
    """Returns the files of a project without its copies of the packages."""
    packages, project = folder / "packages", folder / "shop"
    run(checkout / "sdk/package", "--afdg", afdg, "--out", packages, "--only", language, "--compression=1")
    output(afdg, "new", f"--{language}", project, "--packages", packages)
    return {name: text for name, text in read_files(project).items() if not name.startswith("vendor/")}


if __name__ == "__main__":
    main()
