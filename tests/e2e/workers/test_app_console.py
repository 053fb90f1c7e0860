"""Apps in the web console, in Chromium."""

from pathlib import Path

from playwright.sync_api import Browser, expect

from support.browser import shows
from workers.apps import CART, App, create_grid

MARKUP = "<img src=x onerror=alert(1)>"


def test_an_operator_reads_rolls_back_and_retires(afdg: Path, scratch: Path, chromium: Browser) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        app.deploy(f"--reason={MARKUP}", edition=2)
        waiting = app.begin_checkout("a")
        app.client().call(f"{CART}/b", "Variable", name=MARKUP)
        page, defects = chromium.new_page(), []
        page.on("pageerror", lambda error: defects.append(error))
        page.goto(f"http://{grid.console['extension']}/#message?message={waiting}")
        page.get_by_role("link", name="release 2 of shop").click()
        releases, dialog = page.get_by_role("region", name="Releases"), page.get_by_role("dialog")
        newer, older = releases.get_by_role("row").nth(1), releases.get_by_role("row").nth(2)
        shows(newer, "current", MARKUP, "node-3 running")
        shows(page.get_by_role("region", name="Log lines"), f"printed {MARKUP}", f"logged {MARKUP}")

        def confirm(verb: str) -> None:
            dialog.get_by_label("Reason, for the audit log").fill("in the browser")
            dialog.get_by_role("button", name=verb).click()

        secret = grid.folder / "secrets/shop.ON_NODE"
        secret.rename(grid.folder / "aside")
        older.get_by_role("button", name="Roll back").click()
        confirm("Roll back")
        shows(dialog, "the node lacks the secret ON_NODE")
        (grid.folder / "aside").rename(secret)
        confirm("Roll back")
        shows(older, "current")
        expect(dialog).to_have_count(0)
        assert app.editions() == {1}

        newer.get_by_role("button", name="Retire").click()
        confirm("Retire")
        expect(releases.get_by_role("row")).to_have_count(2)
        assert app.finish_checkout("a", waiting) == 1
        page.get_by_role("link", name="Apps", exact=True).click()
        shows(page.get_by_role("region", name="Apps"), "shop", CART)
        assert [record["actor"] for record in grid.json("audit", "list")[:2]] == ["console", "console"]
        assert not defects
