"""A grid from before apps is upgraded under load, and then moves its `--worker` file into an app."""

from pathlib import Path

import pytest

from support import programs
from support.grid import NODES, REASON
from support.waiting import SECONDS_MAX
from workers.apps import CART, App, create_grid
from workers.client import Load
from workers.grid import check_nothing_is_left, wait_until_ready

LAST_FORMAT_WITHOUT_APPS = 18


@pytest.mark.release
def test_an_upgraded_grid_deploys_without_a_failed_call(
    afdg: Path, scratch: Path, pytestconfig: pytest.Config
) -> None:
    name = pytestconfig.getoption("earlier")
    earlier = (
        programs.binary_of(name)
        if name
        else programs.imitate_earlier(afdg, scratch, LAST_FORMAT_WITHOUT_APPS)
    )
    grid = create_grid(earlier, f"--worker={scratch / 'image/editions.py'}")
    grid.afdg = afdg
    grid.configure(*NODES, deploy_keys=None, app_secrets=None)
    image, app = App(grid, scratch / "image"), App(grid, scratch / "shop")
    app.set_edition(2)

    def update(server: str) -> None:
        grid.running[server].terminate()
        assert grid.running[server].wait(SECONDS_MAX) == 0
        grid.commands[server] = [afdg if word == earlier else word for word in grid.commands[server]]
        grid.start_and_wait(server)

    with grid:
        waiting = image.begin_checkout("a")
        assert not grid.run(*app.deployment("--adopt"))
        update("extension")
        client = app.client()
        load = Load(2, lambda lane, _: client.call(f"{CART}/lane-{lane}", "Add"), pause_seconds=0.01)
        with load.running():
            update("catalog")
            grid.configure(*NODES, deploy_keys="deploy_keys", app_secrets="secrets")
            for node in NODES:
                app.refused("--adopt", saying=node)
                update(node)
                wait_until_ready(grid, node)
            app.refused("--adopt", saying="afdg cluster upgrade")
            grid.repeat("cluster", "upgrade", REASON)
            assert (app.deploy("--adopt")["release"], app.editions()) == (2, {2})
            load.wait_for_progress()
        assert [client.call(f"{CART}/lane-{lane}", "Get").value for lane in range(2)] == load.counts
        assert app.finish_checkout("a", waiting) == 1
        check_nothing_is_left(grid)
