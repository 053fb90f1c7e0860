"""A release that is broken or too large for the moment leaves the current one alone."""

from pathlib import Path

import pytest

from support.grid import NODES
from workers.apps import CART, LOADING, App, create_grid

pytestmark = pytest.mark.release


def test_a_workflow_whose_release_cannot_start_does_not_block_its_agent(afdg: Path, scratch: Path) -> None:
    grid, fault = create_grid(afdg), scratch / "fault"
    app, check = App(grid, scratch / "shop"), f"assert not os.path.exists({str(fault)!r})"
    app.edit(app.file, {LOADING[".py"]: check})
    with grid:
        app.deploy()
        waiting = app.begin_checkout("a")
        app.edit(app.file, {check: "pass"})
        app.deploy(edition=2)
        fault.touch()
        grid.kill(*NODES)
        grid.start_and_wait(*NODES)
        grid.output("call", f"{CART}/a", "Pay", "--timeout=60s")
        grid.wait("the start fails", lambda: "failed" in str(app.releases()[1]["nodes"]))
        for _ in range(3):
            assert grid.json("call", f"{CART}/a", "Add", "--timeout=30s")["value"] == "2"
        fault.unlink()
        assert grid.json("attach", f"{CART}/a", "CheckOut", waiting, "--timeout=60s")["value"] == "1"


def test_an_app_that_fills_the_budget_is_deployed_beside_its_workers(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    grid.configure(*NODES, app_memory_mib=600)
    app = App(grid, scratch / "shop")
    app.configure(workers=3, memory_mib=150)
    app.edit(app.file, {LOADING[".py"]: "BALLAST = b'x' * ((115 - 15 * EDITION) << 20)"})

    def totals(part: str) -> list[float]:
        found = [grid.metrics(node).items() for node in NODES]
        return [sum(value for name, value in metrics if part in name) for metrics in found]

    with grid:
        app.deploy()
        grid.wait("all workers run", lambda: min(totals("worker_memory_bytes")) > 300 << 20)
        app.deploy("--dry-run", edition=2)
        assert totals('ends_total{app="shop"') == [0, 0, 0]
        app.deploy()
        assert app.editions() == {2}
