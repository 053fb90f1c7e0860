"""With TLS, one rule gives each user their own agent, also in streams. Removing it ends them."""

from pathlib import Path

from support.grid import REASON, Grid
from support.tokens import accept_jwts, accept_tokens, jwt
from web.grid import SHOW, Response, create_grid, fetch, post, running, url_of
from web.show import Show
from web.watchers import Curl, Node, path_of

DENIED = (403, "permission_denied", "ACCESS_DENIED")
UNKNOWN = (401, "unauthenticated", "NOT_AUTHENTICATED")
INVALID_TOKEN = 'Bearer error="invalid_token"'
TOKEN_SECONDS = 3_600
# The rules are numbered from 1.
RULES = ["cert:admin admin", f"jwt:* call {SHOW}/{{subject}}", f"token:* call {SHOW}/{{subject}}"]
JWT_RULE = "2"
# A token of the file `tokens`, which equals its name.
BOB = "bob"


def test_users_reach_only_their_own_agents(afdg: Path) -> None:
    grid = create_grid(afdg, tls=True)
    accept_tokens(grid, BOB)
    accept_jwts(grid)
    with running(grid):
        for rule in RULES:
            grid.output("rule", "add", *rule.split(), REASON)
        grid.fails("rule", "add", "*", "call", f"{SHOW}/{{subject}}", REASON, saying="the agents of cert:ann")
        grid.wait("the last rule applies", lambda: probe(grid, BOB, bearer(BOB)).status != 403)
        grid.wait("the first rule applies", lambda: probe(grid, BOB).status == 401)
        ann = jwt(TOKEN_SECONDS, "ann")
        check_calls(grid, ann)
        check_streams(grid, ann)
        for server in grid.commands:
            assert ann not in grid.log(server), f"{server} has logged a token"


def check_calls(grid: Grid, ann: str) -> None:
    certificate = ["--cert", grid.admin / "tls.crt", "--key", grid.admin / "tls.key"]
    for key, options in [("ann", [bearer(ann)]), (BOB, [bearer(BOB)]), ("ann", certificate)]:
        reached = probe(grid, key, *options)
        assert (reached.version, reached.refusal()[2]) == ("HTTP/2", "NOT_HELD"), reached
    assert probe(grid, "ann", bearer(ann), "--http1.1").refusal()[2] == "NOT_HELD"
    for key, options in [(BOB, [bearer(ann)]), ("anna", [bearer(ann)]), ("ann", [bearer(BOB)])]:
        assert probe(grid, key, *options).refusal() == DENIED, (key, options)
    assert post(grid, f"/send/{SHOW}/Hold", {"show": BOB, "seat": 1}, bearer(ann)).refusal() == DENIED
    attach = {"key": BOB, "idempotencyKey": "change-0"}
    assert post(grid, f"/attach/{SHOW}/Hold", attach, bearer(ann)).refusal() == DENIED
    search = {"conditions": ["seats > 0"]}
    assert post(grid, f"/find/{SHOW}", search, bearer(ann)).refusal() == DENIED
    assert post(grid, f"/find/{SHOW}", search, *certificate).result()["keys"] == []
    for invalid in ["unknown", jwt(-TOKEN_SECONDS, "ann")]:
        refused = probe(grid, "ann", bearer(invalid))
        assert (refused.refusal(), refused.headers["www-authenticate"]) == (UNKNOWN, INVALID_TOKEN)
    missing = probe(grid, "ann")
    assert (missing.refusal(), missing.headers["www-authenticate"]) == (UNKNOWN, "Bearer")

    def described_types(*options: str) -> set[str]:
        paths = fetch(grid, "/openapi.json", *options).result()["paths"]
        of_types = [path for path in paths if not path.startswith("/promises")]
        return {path.split("/")[-1 if path.startswith("/find/") else -2] for path in of_types}

    assert (described_types(bearer(ann)), described_types()) == ({SHOW}, set())


def check_streams(grid: Grid, ann: str) -> None:
    anns, bobs = Show(grid, "ann"), Show(grid, BOB)
    assert fetch(grid, path_of(bobs), bearer(ann)).refusal() == DENIED
    assert fetch(grid, f"{path_of(bobs)}&access_token={ann}").refusal() == DENIED
    assert fetch(grid, path_of(anns)).refusal() == UNKNOWN
    of_ann = [
        Node(grid, "event-source", "event-source", url_of(grid, f"{path_of(anns)}&access_token={ann}")),
        Node(grid, "connect", "connect", url_of(grid), anns.key, ann),
        Curl(grid, "curl-ann", path_of(anns), bearer(ann)),
    ]
    of_bob = Curl(grid, "curl-bob", f"{path_of(bobs)}&access_token={BOB}")
    anns.change(2)
    for watcher in of_ann:
        watcher.expect(anns.changes)

    grid.output("rule", "remove", JWT_RULE, REASON)
    grid.wait("the rule no longer applies", lambda: probe(grid, "ann", bearer(ann)).status == 403)
    anns.change()
    bobs.change()
    for watcher in of_ann:
        assert watcher.wait_for("failure")["code"] == "permission_denied", watcher.events()
        assert watcher.all_of("message") == anns.changes[:2], f"{watcher.name} has got a later change"
    of_bob.expect(bobs.changes)


def probe(grid: Grid, key: str, *options: str | Path) -> Response:
    """Makes a call that the agent refuses with NOT_HELD, and that therefore changes nothing."""
    return post(grid, f"/{SHOW}/Release", {"show": key, "seat": 1, "booking": "other"}, *options)


def bearer(token: str) -> str:
    return f"-HAuthorization: Bearer {token}"
