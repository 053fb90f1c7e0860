"""Behind nginx, a page misses no change while extensions restart and its token expires."""

import contextlib
import json
import shutil
import time
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path

import httpx
import pytest
from connect_cases.commands import run
from playwright.sync_api import Browser

from support.grid import REASON, SERVERS, Grid
from support.servers import QuietHandler, serve
from support.tokens import accept_jwts, jwt
from web.grid import SHOW, create_grid, running
from web.proxy import nginx
from web.show import Show
from web.watchers import path_of

EXTENSIONS = ["extension", "extension-2"]
# The extension accepts a token for 60 s after its expiry.
SHORT_TOKEN_SECONDS = 3 - 60
# More than the default timeout of the client.
LONG_OUTAGE_SECONDS = 40


class Site:
    """Serves the page, and short-lived tokens."""

    def __init__(self, node_sdk: Path, folder: Path) -> None:
        (folder / "node_modules").symlink_to(node_sdk)
        source = shutil.copy(Path(__file__).with_name("page.js"), folder)
        self._script = run(
            node_sdk / ".bin/esbuild", source, "--bundle", "--platform=browser", "--log-level=error"
        )
        self.tokens: list[str] = []

    def serve(self) -> contextlib.AbstractContextManager[str]:
        site = self

        class Handler(QuietHandler):
            def do_GET(self) -> None:
                if self.path == "/token":
                    site.tokens.append(jwt(SHORT_TOKEN_SECONDS))
                files = {"/token": site.tokens[-1:], "/page.js": [site._script]}
                [text] = files.get(self.path, ['<script src="/page.js" charset="utf-8"></script>'])
                self.send_response(HTTPStatus.OK)
                self.send_header("content-type", "text/html" if self.path == "/" else "text/javascript")
                self.end_headers()
                self.wfile.write(text.encode())

        return serve(Handler)


@pytest.fixture
def site(node_sdk: Path, scratch: Path) -> Site:
    return Site(node_sdk, scratch)


@contextlib.contextmanager
def grid_for(afdg: Path, origin: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Grid]:
    grid = create_grid(afdg, servers=[*SERVERS, EXTENSIONS[1]])
    grid.configure(*EXTENSIONS, http_origins=[origin])
    accept_jwts(grid)
    monkeypatch.setenv("AFDG_TOKEN", jwt(3_600, "admin"))
    with running(grid):
        yield grid


@pytest.mark.parametrize("outage_seconds", [0, pytest.param(LONG_OUTAGE_SECONDS, marks=pytest.mark.release)])
def test_a_page_misses_no_change(
    afdg: Path, chromium: Browser, site: Site, monkeypatch: pytest.MonkeyPatch, outage_seconds: int
) -> None:
    with site.serve() as origin, grid_for(afdg, origin, monkeypatch) as grid:
        changes = ["anonymous", "call", f"{SHOW}/ann", "--method=Hold", "--method=Release"]
        for rule in [
            ["jwt:admin", "admin"],
            ["jwt:*", "call", f"{SHOW}/{{subject}}", "--method=Watch"],
            changes,
        ]:
            grid.output("rule", "add", *rule, REASON)
        stock, configured = nginx.start_stock(grid), nginx.start_configured(grid)
        show, page = Show(grid, "ann"), chromium.new_context(ignore_https_errors=True).new_page()
        # Restarting makes the extensions apply the last rule at once.
        restart(grid)
        lasting = jwt(3_600)
        page.goto(origin)
        page.evaluate(f"void follow({stock!r}, 'ann')")
        page.evaluate(f"listen({f'{configured}{path_of(show)}&access_token={lasting}'!r})")

        def change_and_expect() -> None:
            show.change(2)
            seats = [change["seat"] for change in show.changes]
            expected = {"client": seats, "source": seats, "errors": []}
            grid.wait(
                "the page has all changes",
                lambda: (seen := page.evaluate("seen")) == expected or seen["errors"],
            )
            assert page.evaluate("seen") == expected

        for _ in range(2):
            change_and_expect()
            # The next change finds the token expired.
            expired, tokens = site.tokens[-1], len(site.tokens)
            probe = {"authorization": f"Bearer {expired}"}
            grid.wait(
                "the token expires", lambda probe=probe: status_of(stock, probe) == HTTPStatus.UNAUTHORIZED
            )
            change_and_expect()
            assert len(site.tokens) > tokens

            failures = count_failures(grid)
            grid.kill(*EXTENSIONS)
            grid.wait(
                "both streams have met the outage",
                lambda old=failures: min(map(int.__sub__, count_failures(grid), old)) > 0,
            )
            time.sleep(outage_seconds)
            outage_seconds = 0
            grid.start_and_wait(*EXTENSIONS)
        change_and_expect()
        logged = "".join((grid.folder / f"{name}-access.txt").read_text() for name in ["stock", "configured"])
        assert all(token not in logged for token in [*site.tokens, lasting])

        # A final error keeps the last cursor, and the browser stops by itself.
        grid.output("rule", "remove", "2", REASON)
        grid.wait(
            "the EventSource is closed", lambda: page.evaluate("source.readyState == EventSource.CLOSED")
        )
        code, cursor = page.evaluate("seen.failure")
        assert (code, cursor.partition(".")[0]) == ("permission_denied", str(len(show.changes) - 1))


def restart(grid: Grid) -> None:
    grid.kill(*EXTENSIONS)
    grid.start_and_wait(*EXTENSIONS)


def status_of(url: str, headers: dict[str, str]) -> int:
    return httpx.get(f"{url}/openapi.json", headers=headers, trust_env=False, verify=False).status_code


def count_failures(grid: Grid) -> list[int]:
    return [grid.log(name).count("connect() failed") for name in ["stock", "configured"]]


@pytest.mark.release
def test_idle_streams_stay_open(afdg: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with grid_for(afdg, "https://shop.example", monkeypatch) as grid, contextlib.ExitStack() as streams:
        stock, configured, show = nginx.start_stock(grid), nginx.start_configured(grid), Show(grid, "idle")
        client = streams.enter_context(httpx.Client(trust_env=False, verify=False, timeout=None))
        request = json.dumps({"show": show.key}).encode()
        connect = {
            "content": len(request).to_bytes(5) + request,
            "headers": {"content-type": "application/connect+json"},
        }
        events, enveloped, broken = (
            streams.enter_context(opening).iter_raw()
            for opening in [
                client.stream("GET", f"{stock}{path_of(show)}"),
                client.stream("POST", f"{configured}/{SHOW}/Watch", **connect),
                client.stream("POST", f"{stock}/{SHOW}/Watch", **connect),
            ]
        )
        # The last stream was opened last, so the others have been idle for longer when nginx closes it.
        with pytest.raises(httpx.RemoteProtocolError):
            next(broken)
        show.change()
        assert all(any(b'"seat":1' in chunk for chunk in stream) for stream in [events, enveloped])
