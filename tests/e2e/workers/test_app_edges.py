"""Apps together with other features and operations, and with projects as people really have them."""

import codecs
import shutil
from pathlib import Path

import pytest

from support.grid import NODES, REASON, Grid
from workers.apps import CART, LOADING, App, create_grid
from workers.grid import check_nothing_is_left, descendants

pytestmark = pytest.mark.release

TILL, PRODUCT, VISIT = "store.v1.Till", "store.v1.Product", "store.v1.Visit"


def await_products(grid: Grid, edition: int, *keys: str) -> None:
    """Waits until exactly these products were last counted by the edition."""
    search = ["agent", "list", f"--type={PRODUCT}", f"--where=edition == {edition}"]
    grid.repeat(
        *search, until=lambda text: text.count(PRODUCT) == len(keys) and all(key in text for key in keys)
    )


def test_declarations_work_at_once_and_new_messages_get_the_new_code(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "store", "features.py", "store")
    with grid:
        app.deploy("--dry-run")
        assert grid.json("topic", "list") == [] == grid.lines("index", "list")
        app.deploy()
        grid.output("call", f"{TILL}/a", "Sell", '{"product":"pad"}')
        grid.output("call", f"{VISIT}/a", "Open")
        await_products(grid, 1, "pad")
        assert [index["is_declared"] for index in grid.lines("index", "list")] == [True]

        grid.output("type", "pause", PRODUCT, REASON)
        grid.output("call", f"{TILL}/a", "SellLater", '{"product":"ink"}')
        grid.output("call", f"{TILL}/a", "Sell", '{"product":"pen"}')
        app.deploy(edition=2)
        grid.output("type", "resume", PRODUCT, REASON)
        await_products(grid, 2, "ink", "pen")
        grid.lines("agent", "list", f"--type={VISIT}", until=lambda agents: not agents)
        check_nothing_is_left(grid)


def test_a_fix_reaches_a_stuck_turn_at_once_and_a_workflow_after_a_retirement(
    afdg: Path, scratch: Path
) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "store", "features.py", "store")
    turn = ["call", f"{TILL}/a", "Settle", '{"sleeps":false}', "--idempotency-key=k"]
    workflow = [f"{TILL}/b", "Settle", '{"sleeps":true}', "--idempotency-key=k"]
    retrying = ["message", "list", f"--agent={TILL}/b", "--state=retrying"]
    with grid:
        app.deploy()
        grid.fails(*turn, saying="the bug")
        grid.output("send", *workflow)
        grid.lines(*retrying, until=bool)
        assert app.deploy(edition=2)["waiting_messages"] == {"1": 1}
        assert grid.answer(*turn)["value"] == "2"
        attempts = grid.lines(*retrying, until=bool)[0]["attempts"]
        [again] = grid.lines(*retrying, until=lambda found: found and found[0]["attempts"] > attempts)
        assert "the bug" in again["error"]
        grid.output("app", "retire", "store", "1", REASON)
        assert grid.answer("call", *workflow)["value"] == "2"
        await_products(grid, 1, "settled")
        check_nothing_is_left(grid)


def test_a_release_stays_if_the_current_code_would_break_its_workflows(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        waiting = app.begin_checkout("a")
        app.edit(
            app.file, {"await self.paid.wait(timedelta(days=1))": "await self.ctx.call(Cart.at('b').add())"}
        )
        app.deploy(edition=2)
        grid.fails("app", "retire", "shop", "1", REASON, saying="can't continue the messages of release 1")
        assert grid.json("message", "describe", waiting)["release"] == 1
        assert app.finish_checkout("a", waiting) == 1


def test_a_leak_of_one_app_leaves_the_other_and_the_node_alone(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    grid.configure(*NODES, app_memory_mib=300)
    shop, store = App(grid, scratch / "shop"), App(grid, scratch / "store", "features.py", "store")
    with grid:
        for app in [shop, store]:
            app.configure(memory_mib=100)
            app.deploy()
        grid.fails("call", f"{TILL}/a", "Leak", saying="memory")
        grid.output("call", f"{TILL}/a", "Sell", '{"product":"pad"}')
        assert shop.editions() == {1}
        ends = [
            value
            for node in NODES
            for name, value in grid.metrics(node).items()
            if 'ends_total{app="shop"' in name
        ]
        assert set(ends) == {0}


def test_the_last_request_decides_which_code_runs(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        # As after `git revert`.
        assert [app.deploy(edition=edition)["release"] for edition in [1, 2, 1]] == [1, 2, 3]
        assert app.editions() == {1}
        slow = App(grid, scratch / "slow")
        slow.key = app.key
        slow.edit(slow.file, {LOADING[".py"]: "import time; time.sleep(100)"})
        for last in [app.deployment(), ["app", "rollback", "shop"]]:
            command = grid.spawn("slow", grid.command(*slow.deployment()))
            grid.wait(
                "it loads",
                lambda: (
                    [node["state"] for node in app.releases().get(4, {}).get("nodes", [])] == 3 * ["loading"]
                ),
            )
            app.refused(
                "--dry-run", "--timeout=1s", "--force", saying="another deployment of shop is in progress"
            )
            grid.output(*last)
            assert command.wait() != 0 and "has replaced it" in " ".join(grid.log("slow").split())
            grid.kill("slow")
            assert list(app.releases()) == [1, 2, 3]
        assert app.editions() == {2}
        sleepers = ["editions.py" in " ".join(child.cmdline()) for child in descendants(grid, "node-1")]
        assert sum(sleepers) <= 3


def test_files_arrive_as_their_author_means_them(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "my shop é", "features.py", "store")
    tool = app.folder / "Tools/Größe.sh"
    tool.parent.mkdir(mode=0o700)
    (app.folder / "linked").symlink_to("Tools/Größe.sh")
    (app.folder / ".gitignore").write_text(".*\n")
    for file in [app.folder / "afdg.toml", app.key]:
        file.write_bytes(codecs.BOM_UTF16_LE + file.read_text().replace("\n", "\r\n").encode("utf-16-le"))
    with grid:
        # The edit keeps the file's size.
        for word in ["one", "two"]:
            tool.write_text(f"#!/bin/sh\nprintf {word}")
            tool.chmod(0o700)
            app.deploy()
            for program in ["Tools/Größe.sh", "linked"]:
                assert app.client().call(f"{TILL}/a", "Run", program=program).value == word
        moved = shutil.copytree(app.folder, scratch / "elsewhere", copy_function=shutil.copy)
        assert grid.json("deploy", moved, "--key", moved / "store.key")["state"] == "unchanged"
        (app.folder / "dangling").symlink_to("absent")
        app.refused(saying="dangling")


def test_releases_outlive_shifts_and_the_loss_of_the_catalog(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        waiting = app.begin_checkout("a")
        app.deploy(edition=2)
        for region in ["1", "2", "3"]:
            grid.repeat("region", "split", region, REASON, "--wait")
        grid.kill("catalog", *NODES)
        for folder in ["catalog", *(f"{node}/apps" for node in NODES)]:
            shutil.rmtree(grid.folder / folder)
        grid.configure(
            "catalog", rebuild={"admin": "anonymous", "nodes": [grid.listen[node] for node in NODES]}
        )
        grid.start_and_wait("catalog", *NODES)
        assert (app.editions(), app.finish_checkout("a", waiting)) == ({2}, 1)
        assert app.deploy(edition=3)["release"] > 2
        assert app.client().call(f"{CART}/a", "Add").value == 3
