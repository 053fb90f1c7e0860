"""What an app keeps for a while ends at its time, with the default settings."""

import random
import time
from pathlib import Path

import pytest

from support.grid import NODES
from workers.apps import App, cached, create_grid, stored_bytes
from workers.forged import Forger, entry
from workers.grid import check_nothing_is_left

# The previous release's workers and an unfinished deployment stay for this long.
KEPT_SECONDS, IDLE_SECONDS = 600, 60
PADDING_BYTES = 1 << 20


@pytest.mark.long
def test_idle_workers_and_an_abandoned_deployment_end(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")

    def states(release: int) -> set[str]:
        return {node["state"] for node in app.releases()[release]["nodes"]}

    with grid:
        app.deploy()
        waiting = app.begin_checkout("a")
        app.deploy(edition=2)
        began = time.monotonic()
        app.deploy(edition=3)
        app.set_edition(4)
        forger = Forger(app)
        layer = forger.layer(entry("padding", random.randbytes(PADDING_BYTES)))
        forger.upload(forger.open(layer), layer)

        grid.wait("release 1 is idle", lambda: states(1) == {"stored"}, 3 * IDLE_SECONDS, pause_seconds=1)
        assert time.monotonic() - began > IDLE_SECONDS
        assert app.finish_checkout("a", waiting) == 1
        grid.wait("it is idle again", lambda: states(1) == {"stored"}, 3 * IDLE_SECONDS, pause_seconds=1)
        assert states(2) == {"running"} and app.releases()[4]["state"] == "deploying"
        assert stored_bytes(grid) > PADDING_BYTES

        grid.wait("the deployment expires", lambda: 4 not in app.releases(), KEPT_SECONDS, pause_seconds=2)
        assert time.monotonic() - began > KEPT_SECONDS
        grid.wait("release 2 has no workers", lambda: states(2) == {"stored"})
        assert [len(cached(grid, node)) for node in NODES] == [3, 3, 3]
        grid.wait("its layer is deleted", lambda: stored_bytes(grid) < PADDING_BYTES)
        assert (grid.json("app", "rollback", "shop")["release"], app.editions()) == (2, {2})
        check_nothing_is_left(grid)
