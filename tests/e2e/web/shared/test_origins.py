"""Only the pages of a listed origin may use the port."""

from support.grid import Grid
from web.grid import ACCOUNT, ORIGIN, SHOW, fetch, post

DEPOSIT, REQUEST = f"/{ACCOUNT}/Deposit", {"account": "origins", "cents": 1}
ALLOWED = "access-control-allow-origin"
DENIED = (403, "permission_denied", "ACCESS_DENIED")
PREFLIGHT = [
    "-XOPTIONS",
    "-HAccess-Control-Request-Method: POST",
    "-HAccess-Control-Request-Headers: authorization,content-type",
]


def test_only_pages_of_a_listed_origin_may_use_the_port(grid: Grid) -> None:
    for other in ["https://other.example", f"{ORIGIN}:8443", f"{ORIGIN}.other.example", "null"]:
        origin = f"-HOrigin: {other}"
        for refused in [
            fetch(grid, DEPOSIT, origin, *PREFLIGHT),
            post(grid, DEPOSIT, REQUEST, origin),
            fetch(grid, f"/{SHOW}/Watch?show=origins", origin),
        ]:
            assert refused.refusal() == DENIED and ALLOWED not in refused.headers, refused
            assert "http_origins" in refused.text, refused
    assert post(grid, DEPOSIT, REQUEST, "-HHost: other.example").refusal() == DENIED

    listed = f"-HOrigin: {ORIGIN}"
    asked = fetch(grid, DEPOSIT, listed, *PREFLIGHT)
    assert (asked.status, asked.headers[ALLOWED]) == (204, ORIGIN), asked
    assert asked.headers["access-control-allow-headers"] == "authorization,content-type"
    # A browser posts a form without asking first.
    assert fetch(grid, DEPOSIT, listed, "--data", '{"account": "origins", "cents": 1}').status == 415
    failed = post(grid, DEPOSIT, {}, listed)
    assert (failed.status, failed.headers[ALLOWED]) == (400, ORIGIN), failed
    called = post(grid, DEPOSIT, REQUEST, listed)
    assert called.result() == {"cents": "1"}, "a refused call has had an effect"
    assert called.headers[ALLOWED] == ORIGIN
    assert "afdg-message-id" in called.headers["access-control-expose-headers"]
