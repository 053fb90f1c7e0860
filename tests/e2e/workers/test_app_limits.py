"""A release that is broken or too large for the moment leaves the current one alone."""

from itertools import pairwise
from pathlib import Path

import pytest

from support.grid import NODES, REASON, Grid
from workers.apps import CART, LOADING, App, create_grid
from workers.grid import check_nothing_is_left

pytestmark = pytest.mark.release

RELAY_METHOD = """    @afdg.method
    async def relay(self) -> int:
        await self.ctx.call(Cart.at("first").add())
        await self.ctx.call(Cart.at("last").add())
        return EDITION
"""
EARLY_EXIT = """import threading, time
    if os.path.exists({fault!r}):
        print(os.getppid(), time.monotonic(), file=open({starts!r}, "a"), flush=True)
        threading.Timer(0.5, os._exit, [1]).start()"""


def start_nodes(grid: Grid) -> None:
    """Waits only for the regions, because `afdg status` fails as soon as a release can't start."""
    grid.start(*NODES)
    grid.repeat("agent", "list")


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
        start_nodes(grid)
        grid.output("call", f"{CART}/a", "Pay", "--timeout=60s")
        grid.wait("the start fails", lambda: "failed" in str(app.releases()[1]["nodes"]))
        for _ in range(3):
            assert grid.json("call", f"{CART}/a", "Add", "--timeout=30s")["value"] == "2"
        fault.unlink()
        assert grid.json("attach", f"{CART}/a", "CheckOut", waiting, "--timeout=60s")["value"] == "1"


def test_an_interrupted_turn_blocks_its_agent_until_its_release_starts(afdg: Path, scratch: Path) -> None:
    grid, fault = create_grid(afdg), scratch / "fault"
    app, check = App(grid, scratch / "shop"), f"assert not os.path.exists({str(fault)!r})"
    app.edit(app.file, {LOADING[".py"]: check, "    # The end.\n": RELAY_METHOD})
    app.write_proto()
    relay = ["call", f"{CART}/a", "Relay", "--idempotency-key=k"]
    with grid:
        app.deploy()
        grid.output("agent", "pause", f"{CART}/last", REASON)
        grid.spawn("caller", grid.command(*relay, "--timeout=60s"))
        grid.wait("the first call has arrived", lambda: app.client().call(f"{CART}/first", "Get").value == 1)
        app.edit(app.file, {check: "pass"})
        assert app.deploy(edition=2)["waiting_messages"] == {"1": 1}
        fault.touch()
        grid.kill("caller", *NODES)
        start_nodes(grid)
        grid.output("agent", "resume", f"{CART}/last", REASON)
        grid.wait("the start fails", lambda: "failed" in str(app.releases()[1]["nodes"]))
        assert not grid.run("call", f"{CART}/a", "Pay", "--timeout=2s")
        assert app.editions() == {2}
        fault.unlink()
        assert grid.answer(*relay)["value"] == "1"
        assert [app.client().call(f"{CART}/{key}", "Get").value for key in ["first", "last"]] == [1, 1]
        assert app.client().call(f"{CART}/a", "Add").value == 2


def test_workers_that_end_at_once_are_replaced_after_growing_pauses(afdg: Path, scratch: Path) -> None:
    grid, fault, starts = create_grid(afdg), scratch / "fault", scratch / "starts"
    app = App(grid, scratch / "shop")
    app.edit(app.file, {LOADING[".py"]: EARLY_EXIT.format(fault=str(fault), starts=str(starts))})

    def times() -> list[float]:
        lines = [line.split() for line in starts.read_text().splitlines()]
        return [float(at) for node, at in lines if int(node) == grid.running["node-1"].pid]

    starts.touch()
    with grid:
        app.deploy()
        fault.touch()
        grid.kill("node-1")
        grid.start("node-1")
        grid.wait("eight workers have started", lambda: len(times()) >= 8)
        # Without the longest pause, a worker would follow the last one after a second.
        assert min(later - earlier for earlier, later in pairwise(times()[5:8])) > 2
        fault.unlink()
        assert app.editions() == {1}


def test_older_releases_take_turns_if_only_one_of_them_fits(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    grid.configure(*NODES, app_memory_mib=300)
    app = App(grid, scratch / "shop")
    app.configure(memory_mib=150)
    app.edit(app.file, {LOADING[".py"]: "BALLAST = b'x' * (80 << 20)"})
    with grid:
        waiting = {}
        for edition in range(1, 5):
            app.deploy(edition=edition)
            waiting[edition] = app.begin_checkout("a" * edition)
        for edition in waiting:
            grid.output("call", f"{CART}/{'a' * edition}", "Pay")
        for edition, message in waiting.items():
            # Less than the idle minute, after which a release would make room anyway.
            answer = grid.json("attach", f"{CART}/{'a' * edition}", "CheckOut", message, "--timeout=45s")
            assert answer["value"] == str(edition)
        assert not [node for node in NODES if "memory for apps is used up" in grid.log(node)]
        check_nothing_is_left(grid)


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
