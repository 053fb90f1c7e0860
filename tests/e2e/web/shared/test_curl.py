"""curl calls, sends, attaches, completes a promise and reads events."""

import base64
import gzip
from urllib.parse import urlencode

from support.grid import Grid
from web.grid import ACCOUNT, BOOKING, SHOW, fetch, post
from web.show import Show
from web.watchers import Curl, path_of


def test_curl_calls_over_both_versions_of_http(grid: Grid) -> None:
    deposit, request = f"/{ACCOUNT}/Deposit", {"account": "curl ü", "cents": 5}
    # As a user would type it: curl labels the body as a form.
    typed = fetch(grid, deposit, "--data", '{"account": "curl ü", "cents": 5}')
    assert (typed.version, typed.result()) == ("HTTP/1.1", {"cents": "5"})
    second = post(grid, deposit, request, "--http2-prior-knowledge")
    assert (second.version, second.result()) == ("HTTP/2", {"cents": "10"})
    first, again = (post(grid, deposit, request, "-HIdempotency-Key: once") for _ in range(2))
    assert first.result() == again.result() == {"cents": "15"}
    assert first.headers["afdg-message-id"] == again.headers["afdg-message-id"]
    assert grid.json("call", f"{ACCOUNT}/curl ü", "GetBalance") == {"cents": "15"}


def test_read_only_methods_take_get_and_head(grid: Grid) -> None:
    post(grid, f"/{ACCOUNT}/Deposit", {"account": "get +&ü", "cents": 5})
    balance, request = f"/{ACCOUNT}/GetBalance", '{"account":"get +&ü"}'.encode()
    compressed = base64.urlsafe_b64encode(gzip.compress(request)).decode()
    for query in [
        {"account": "get +&ü"},
        {"connect": "v1", "encoding": "json", "message": request, "unknown": ""},
        {"encoding": "json", "message": compressed, "base64": 1, "compression": "gzip"},
    ]:
        read = fetch(grid, f"{balance}?{urlencode(query)}")
        assert (read.result(), read.headers["cache-control"]) == ({"cents": "5"}, "no-store"), query
    assert fetch(grid, f"{balance}?account=get", "--head").status == 200
    unknown = fetch(grid, f"{balance}?connect=v1&encoding=json&message=&compression=br")
    assert unknown.refusal()[:2] == (501, "unimplemented")


def test_errors_have_a_status_a_code_and_a_reason(grid: Grid) -> None:
    short = post(grid, f"/{ACCOUNT}/Withdraw", {"account": "curl-empty", "cents": 7})
    assert short.refusal() == (400, "failed_precondition", "BALANCE_SHORT")
    assert short.result(400)["details"][0]["debug"]["metadata"]["short_by_cents"] == "7"
    misspelt = post(grid, f"/{ACCOUNT}/Deposit", {"account": "curl-empty", "cent": 7})
    assert misspelt.refusal() == (400, "invalid_argument", "REQUEST_MALFORMED")
    assert "cent" in misspelt.result(400)["message"]
    assert post(grid, f"/{ACCOUNT}/Deposit", {"cents": 7}).refusal()[::2] == (400, "KEY_MISSING")
    assert post(grid, f"/{ACCOUNT}/Unknown", {}).refusal()[:2] == (404, "unimplemented")
    read = fetch(grid, f"/{ACCOUNT}/Deposit")
    assert (read.status, read.headers["allow"]) == (405, "POST"), read


def test_a_webhook_completes_a_promise(grid: Grid) -> None:
    booking = {"booking": "curl", "show": "curl-booked", "seat": 7}
    sent = post(grid, f"/send/{BOOKING}/Book", booking, "-HIdempotency-Key: book")
    assert sent.result(202)["messageId"]
    status = Curl(grid, "curl-status", f"/{BOOKING}/Watch?booking=curl")
    webhook = status.wait_for("message")["webhook"]
    # The promise stays open after a value of the wrong shape.
    assert post(grid, webhook, {"id": 1}).refusal()[:2] == (400, "invalid_argument")
    assert post(grid, webhook, {"id": "payment-7"}).result() == {}
    paid = post(grid, f"/attach/{BOOKING}/Book", {"key": "curl", "idempotencyKey": "book"}).result()
    assert (paid["state"], paid["detail"]) == ("paid", "payment-7"), paid
    status.wait_for("end")
    assert status.all_of("message")[-1] == paid


def test_curl_reads_and_resumes_events(grid: Grid) -> None:
    show = Show(grid, "curl")
    show.change(2)
    whole = Curl(grid, "curl-whole", path_of(show))
    # The header of a reconnecting browser is newer than the cursor in its URL.
    resumed = Curl(grid, "curl-resumed", f"{path_of(show)}&cursor=0", "-HLast-Event-ID: 1")
    whole.expect(show.changes)
    resumed.wait_for("open")
    show.change(2)
    whole.expect(show.changes)
    resumed.expect(show.changes[2:])
    beyond = fetch(grid, f"/{SHOW}/Watch?show=curl&cursor=9")
    assert beyond.refusal() == (400, "out_of_range", "CURSOR_OUT_OF_RANGE")
