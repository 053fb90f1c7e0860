"""Each identity has its own idempotency keys and replies, and usual tokens prove an identity."""

import json
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import grpc
import httpx
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from support import stubs
from support.grid import REASON, Grid
from support.tokens import accept_jwts, base64url, jwt
from support.updates import UPGRADE, restart
from support.waiting import SECONDS_MAX

COUNTER = "counter.v1.Counter"
ADMIN = ["jwt:admin", "admin"]
TOKEN_SECONDS = 3_600
ED25519 = Ed25519PrivateKey.generate()
grid_pb2, grid_pb2_grpc = stubs.load("afdg/v1/grid.proto")


@pytest.fixture
def grid(afdg: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Grid]:
    with create_grid(afdg, monkeypatch) as started:
        started.wait_for_newest_format()
        yield started


def create_grid(program: Path, monkeypatch: pytest.MonkeyPatch) -> Grid:
    monkeypatch.setenv("AFDG_TOKEN", token("admin"))
    grid = Grid(program, tls=False, regions=1, http_origins=["https://shop.example"], pause_seconds=0.05)
    public = base64url(ED25519.public_key().public_bytes_raw())
    key = {"kty": "OKP", "crv": "Ed25519", "alg": "Ed25519", "kid": "ed", "x": public}
    accept_jwts(grid, key, claims=["scope", "groups"])
    return grid


def add_rules(grid: Grid, *rules: list[str], allowed: str) -> None:
    """Returns once only the rules apply, of which the last one lets the token `allowed` call."""
    for rule in [ADMIN, *rules]:
        grid.output("rule", "add", *rule, REASON)
    grid.wait("the first rule applies", lambda: post(grid, None, "/{}/Get").status_code == 401)
    grid.wait("the last rule applies", lambda: post(grid, allowed, "/{}/Get").is_success, seconds=20)


def token(subject: str, **claims: object) -> str:
    """Each token is new, like a renewed one."""
    return jwt(TOKEN_SECONDS, subject, jti=str(uuid.uuid4()), **claims)


def post(grid: Grid, bearer: str | None, path: str, key: str = "", **fields: object) -> httpx.Response:
    headers = {"afdg-key": "shop"} | ({"authorization": f"Bearer {bearer}"} if bearer else {})
    headers |= {"idempotency-key": key} if key else {}
    url = f"http://{grid.http['extension']}{path.format(COUNTER)}"
    return httpx.post(url, json=fields, headers=headers, timeout=SECONDS_MAX, trust_env=False, verify=False)


def add(grid: Grid, user: str | None, key: str = "") -> tuple[int, str]:
    """Adds 1, and returns the sum and the message's id."""
    return result_of(post(grid, user and token(user), "/{}/Add", key, delta=1))


def attach(grid: Grid, user: str, **fields: object) -> httpx.Response:
    return post(grid, token(user), "/attach/{}/Add", "", **fields)


def result_of(response: httpx.Response) -> tuple[int, str]:
    assert response.is_success, response.text
    return int(response.json()["value"]), response.headers["afdg-message-id"]


def total(grid: Grid) -> int:
    return int(grid.json("call", f"{COUNTER}/shop", "Get")["value"])


def test_no_caller_gets_the_reply_of_another(grid: Grid) -> None:
    users = ["ann", "bob", None]
    first = [add(grid, user, "order-1") for user in users]
    assert [value for value, _ in first] == [1, 2, 3]
    assert [add(grid, user, "order-1") for user in users] == first
    add_rules(grid, ["jwt:*", "call", f"{COUNTER}/*"], allowed=token("ann"))
    check_attach(grid, *first[:2])
    check_other_ways(grid)


def check_attach(grid: Grid, anns: tuple[int, str], bobs: tuple[int, str]) -> None:
    assert result_of(attach(grid, "ann", idempotencyKey="order-1")) == anns
    assert result_of(attach(grid, "bob", idempotencyKey="order-1")) == bobs
    assert attach(grid, "eve", idempotencyKey="order-1").status_code == 404
    assert attach(grid, "eve", idempotencyKey="order-1", caller="jwt:ann").status_code == 403
    assert attach(grid, "eve", messageId=anns[1]).status_code == 403

    without_key = add(grid, "ann")
    assert attach(grid, "eve", messageId=without_key[1]).status_code == 404
    for user, result in [("ann", without_key), ("admin", without_key), ("admin", anns)]:
        assert result_of(attach(grid, user, messageId=result[1])) == result

    by_key = [f"{COUNTER}/shop", "Add", "--idempotency-key=order-1"]
    grid.fails("attach", *by_key, saying="no message")
    grid.fails("attach", *by_key, "--caller=ann", saying="begins with 'cert:', 'token:' or 'jwt:'")
    assert grid.json("attach", *by_key, "--caller=jwt:bob")["value"] == "2"
    assert grid.json("attach", *by_key, "--caller=anonymous")["value"] == "3"
    assert anns[1] in grid.output("message", "describe", "--agent", by_key[0], by_key[2], "--caller=jwt:ann")


def check_other_ways(grid: Grid) -> None:
    """Sends, `CallMany`, `Pipe` and scatters take effect once for each user."""
    before = total(grid)
    adding = {"method": "Add", "request": bytes([16, 1])}
    with grpc.insecure_channel(grid.listen["extension"], [("grpc.enable_http_proxy", 0)]) as channel:
        service = grid_pb2_grpc.GridStub(channel)
        for user in ["ann", "bob", "ann", "bob"]:
            options = {"metadata": [("authorization", f"Bearer {token(user)}")], "timeout": SECONDS_MAX}
            many, piped = (
                grid_pb2.CallRequest(agent=f"{COUNTER}/shop", idempotency_key=key, **adding) for key in "mp"
            )
            service.Send(grid_pb2.SendRequest(agent=many.agent, idempotency_key="s", **adding), **options)
            service.CallMany(grid_pb2.CallManyRequest(calls=[many]), **options)
            list(service.Pipe(iter([grid_pb2.PipeRequest(call=piped)]), **options))
            scatter = grid_pb2.ScatterRequest(type=COUNTER, idempotency_key="all", **adding)
            list(service.Scatter(scatter, **options))
    assert total(grid) == before + 8
    [sent] = grid.lines("send", f"{COUNTER}/sh*", "Add", '{"delta":1}')
    assert grid.json("attach", sent["agent"], "Add", sent["message_id"])["value"] == str(before + 9)


def test_a_key_from_before_the_upgrade_has_no_second_effect(
    afdg: Path, earlier: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def send_later() -> object:
        delayed = ["--delay=1h", "--idempotency-key=later"]
        return grid.json("send", f"{COUNTER}/shop", "Add", '{"delta":1}', *delayed)["message_id"]

    with create_grid(earlier, monkeypatch) as grid:
        grid.afdg = afdg
        grid.answer("status", until=lambda status: status["format_version"] >= 20)
        first, waiting = add(grid, "ann", "order-1"), send_later()
        for server in [name for name in grid.commands if name != "extension"]:
            restart(grid, server, afdg)
            assert add(grid, "ann", "order-1") == first
        grid.repeat(*UPGRADE)

        # The extension has not been updated yet.
        grid.wait("users have their own keys", lambda: has_own_keys(grid))
        second = add(grid, "ann", "order-2")
        assert add(grid, "ann", "order-1") == first
        restart(grid, "extension", afdg)
        grid.repeat("status")
        assert (add(grid, "ann", "order-1"), send_later()) == (first, waiting)
        assert result_of(attach(grid, "ann", idempotencyKey="order-1")) == first
        assert add(grid, "ann", "order-2")[0] == second[0] == total(grid)
        described = ["--agent", f"{COUNTER}/shop", "--idempotency-key=order-1", "--caller=jwt:ann"]
        assert first[1] in grid.output("message", "describe", *described)


def has_own_keys(grid: Grid) -> bool:
    key = str(uuid.uuid4())
    return add(grid, "ann", key)[0] != add(grid, "bob", key)[0]


def test_usual_tokens_are_accepted(grid: Grid) -> None:
    groups = [str(uuid.uuid4()) for _ in range(200)]
    rules = [f"claim:groups={groups[-1]}", "jwt:edward", "claim:scope=orders:write"]
    with_scopes = token("ann", scope="openid orders:write")
    add_rules(grid, *([who, "call", f"{COUNTER}/*"] for who in rules), allowed=with_scopes)

    claims = {"sub": "edward", "iss": "login", "aud": "grid", "exp": time.time() + TOKEN_SECONDS}
    signed = ".".join(
        base64url(json.dumps(part).encode()) for part in [{"alg": "Ed25519", "kid": "ed"}, claims]
    )
    for bearer in [
        with_scopes,
        token("ann", groups=groups),
        token("edward", aud=None, client_id="grid"),
        f"{signed}.{base64url(ED25519.sign(signed.encode()))}",
    ]:
        result_of(post(grid, bearer, "/{}/Add", delta=1))
    assert post(grid, f"{signed}.{base64url(bytes(64))}", "/{}/Get").status_code == 401
    assert post(grid, token("ann", scope="orders:writer"), "/{}/Get").status_code == 403
    assert "'jwt.claims'" in post(grid, token("ann", groups=2 * groups), "/{}/Get").text
