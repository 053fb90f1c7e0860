"""An idempotency key is used again after it has expired."""

import time
from pathlib import Path

import pytest

from support.grid import REASON
from workers.client import Client
from workers.grid import create_grid
from workers.project import Project

IDS_KEPT_SECONDS = 60
# The test can't poll for the expiry, because each repeat renews the key. The margin covers the time that
# the grid adds for differing clocks.
PAUSE_SECONDS = IDS_KEPT_SECONDS + 35
KEY = {"afdg-idempotency-key": "payout"}


@pytest.mark.release
def test_a_second_use_takes_full_effect_while_sends_of_the_first_wait(afdg: Path, scratch: Path) -> None:
    project = Project(afdg, scratch / "project", "payouts.py")
    with create_grid(project) as grid:
        grid.repeat("cluster", "set", f"ids_kept_s={IDS_KEPT_SECONDS}", REASON)
        client = Client(grid.listen["extension"], project)
        client.call_with_retries("python.v1.Payer/payee", "Count")
        while client.call("python.v1.Payer/payer", "PayTwice", KEY).value == 1:
            time.sleep(PAUSE_SECONDS)
        grid.wait(
            "both payments of the second use have arrived",
            lambda: client.call_with_retries("python.v1.Payer/payee", "Count").value == 2,
        )
