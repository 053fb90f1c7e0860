"""All steps of disturb.sh, with the Kafka port and the console."""

import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from support import tools

from . import ports
from .grid import IMAGE, NAMESPACE, HelmRelease, one_machine

pytestmark = pytest.mark.kubernetes

STEPS = ["install", "restart", "crash", "lose-volume", "scale-up", "scale-down", "configure", "reinstall"]
RECORDS = sorted(f"record-{number}" for number in range(1000))


@pytest.mark.timeout(1800)
def test_disturbances_lose_no_call_and_no_record(grid: HelmRelease) -> None:
    values = [f"--set {value}" for one in [one_machine(), ports.ENABLED] for value in _assignments(one)]
    options = " ".join([f"--image {IMAGE} --namespace {NAMESPACE} --keep", *values]).split()
    command = grid.cluster.inside(tools.ROOT / "tests/e2e/kubernetes/disturb.sh", *options)
    rows = {}
    script = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
    assert script.stdout
    for line in script.stdout:
        print(line, end="")
        step, *columns = line.split()
        if step in STEPS:
            rows[step] = columns
            assert columns[0] == "ok", f"the step {step} has failed"
        if step == "install":
            ports.produce(grid, RECORDS)
    assert script.wait() == 0
    assert list(rows) == STEPS
    # The client runs from the end of the first step to the start of the last one.
    assert all(int(rows[step][2]) > 0 for step in STEPS[1:-1]), "a step had no successful calls"

    # The new installation has new certificates.
    grid.kubectl("delete", "pod", "kcat")
    assert ports.consume(grid) == RECORDS
    ports.check_console(grid)


def _assignments(values: dict[str, Any], prefix: str = "") -> Iterator[str]:
    """Returns values in the syntax of `helm --set`."""
    for name, value in values.items():
        if isinstance(value, dict):
            yield from _assignments(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}={str(value).lower() if isinstance(value, bool) else value}"
