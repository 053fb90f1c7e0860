"""Measures deployments on three nodes with default settings, and an app's updates against those of --worker.

Each deployment is timed from the start of the command to its end. A new layer of numpy and pandas is
installed with an empty cache of uv, and its packages are imported while the code loads.
"""

import json
import os
import random
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path

from support import sdks
from support.grid import NODES, Grid, Word
from support.programs import argument_parser
from support.tools import ROOT

BENCH = ["bench", "--workload=update", "--transport=unary", "--in-flight=64", "--seconds=3"]
# The check on this machine has no pandas. Only nodes have the secret.
HEAVY_IMPORTS = "\nimport os\n\nif os.environ['ON_NODE']:\n    import numpy, pandas\n"


def create_project(afdg: Path, folder: Path) -> Path:
    """Returns a file with the counter that `afdg bench` calls."""
    file = folder / "counter.py"
    file.write_text((ROOT / "examples/counter/counter.py").read_text().replace("python.v1", "v1"))
    (folder / "afdg.toml").write_text('app = "counter"\nfiles = ["counter.py"]\nsecrets = ["ON_NODE"]\n')
    subprocess.run([afdg, "proto", file], check=True, capture_output=True)
    return file


def append(file: Path, text: str) -> None:
    file.write_text(file.read_text() + text)


def seconds_of(grid: Grid, *arguments: Word) -> float:
    began = time.monotonic()
    assert grid.json(*arguments)["state"] == "current"
    return time.monotonic() - began


def rate_of(grid: Grid) -> float:
    return float(json.loads(grid.output(*BENCH, "--output=json"))["rate_per_s"])


def show(what: str, values: Iterable[float]) -> None:
    values = sorted(values)
    print(f"{what:32}{statistics.median(values):6.2f} ({values[0]:.2f} to {values[-1]:.2f})", flush=True)


def measure(afdg: Path, scratch: Path, rounds: int) -> None:
    (project := scratch / "project").mkdir()
    file, key = create_project(afdg, project), scratch / "counter.key"
    worker = shutil.copytree(project, scratch / "image") / file.name
    grid = Grid(afdg, regions=None, is_ready=lambda grid: grid.run("status"))
    (grid.folder / "keys").write_bytes(subprocess.check_output([afdg, "app", "key", "counter", "--out", key]))
    (grid.folder / "counter.ON_NODE").write_text("yes")
    grid.configure(*NODES, deploy_keys="keys", app_secrets=".")
    deploy: list[Word] = ["deploy", project, "--key", key]
    with grid:
        seconds_of(grid, *deploy)
        with Grid(afdg, regions=None, node_flags=[f"--worker={worker}", "--workers=1"]) as other:
            runs = [
                {one: rate_of(one) for one in random.sample([grid, other], 2)} for _ in range(2 * rounds + 1)
            ]
        show("updates ÷ those of --worker", (run[grid] / run[other] for run in runs))

        changes, rollbacks, layers = [], [], []
        for number in range(rounds):
            append(file, f"# {number}\n")
            changes.append(seconds_of(grid, *deploy))
            rollbacks.append(seconds_of(grid, "app", "rollback", "counter"))
        show("changed source, seconds", changes)
        show("rollback, seconds", rollbacks)

        append(file, HEAVY_IMPORTS)
        for number in range(rounds):
            # Another version of a small package makes another layer.
            (project / "requirements.txt").write_text(f"numpy\npandas\nidna==3.{number}\n")
            lock = (
                "uv pip compile requirements.txt --quiet --universal --generate-hashes -o requirements.lock"
            )
            subprocess.run(lock.split(), cwd=project, check=True)
            os.environ["UV_CACHE_DIR"] = str(scratch / f"uv-{number}")
            layers.append(seconds_of(grid, *deploy))
        show("numpy and pandas, seconds", layers)


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    os.environ["AFDG_PYTHON"] = str(sdks.python_sdk())
    with tempfile.TemporaryDirectory() as scratch:
        measure(Path(arguments.afdg), Path(scratch), arguments.rounds)


if __name__ == "__main__":
    main()
