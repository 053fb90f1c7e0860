"""HTTP methods take requests as they are, in all languages, and store only those that change something."""

import importlib.util
import json
import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from support import manual
from support.tools import ROOT
from workers.client import in_parallel
from workers.flows import LANGUAGES
from workers.project import Project
from workers.public import SECRETS, PublicGrid, reason_of

PAGE = "docs/agents/webhooks.md"
EXAMPLE = ROOT / "examples/webhooks"
SHOP = "shop.v1.Shop/acme"
stripe, github, slack = SECRETS.values()
_spec = importlib.util.spec_from_file_location("providers", EXAMPLE / "providers.py")
providers = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(providers)


def rule(who: str, agents: str, *methods: str) -> list[str]:
    return [who, "call", agents, *(f"--method=$http:{method}" for method in methods)]


@pytest.fixture
def hooks(afdg: Path, scratch: Path, as_administrator: None) -> Iterator[PublicGrid]:
    project = Project(afdg, scratch / "project", "hooks.py", "hooks.ts")
    for file, language, package in [("guide.py", "python", "python"), ("guide.ts", "ts", "typescript")]:
        project.files.append(project.folder / file)
        project.files[-1].write_text(
            manual.blocks(PAGE, language)[0].replace("repository.v1", f"{package}.v1")
        )
    with PublicGrid(project, "typescript.v1.Repository").running() as running:
        yield running


def test_http_methods_in_all_languages(hooks: PublicGrid) -> None:
    anyone, admin = hooks.client(), hooks.client("admin")
    assert reason_of(admin.post("/http/python.v1.Hooks/Take/a")) == (403, "ACCESS_DENIED"), "without rules"
    rules = [rule("*", f"{language}.v1.Hooks/a*", "Take") for language in LANGUAGES]
    rules += [rule("anonymous", f"{language}.v1.Repository/acme", "Github") for language in LANGUAGES]
    hooks.add_rules(*rules, rule("*", "python.v1.Gate/*", "Enter"), rule("*", "python.v1.Switch/*", "Turn"))
    for language in LANGUAGES:
        check_request(hooks, f"/http/{language}.v1.Hooks/Take")
        check_changes(hooks, anyone, f"/http/{language}.v1.Hooks/Take")
        check_guide(anyone, f"/http/{language}.v1.Repository/Github/acme")
        assert reason_of(anyone.post(f"/http/{language}.v1.Hooks/Take/b")) == (401, "NOT_AUTHENTICATED")
        direct = anyone.post(f"/{language}.v1.Hooks/Take", json={}, headers={"afdg-key": "a"})
        assert reason_of(direct) == (401, "NOT_AUTHENTICATED")
    check_overtaking(hooks, anyone)
    check_failing_handler(hooks, anyone)
    check_rate(hooks)
    assert not hooks.grid.lines("dead-letter", "list")
    check_refusal_after_change(hooks, anyone)


def check_request(hooks: PublicGrid, route: str) -> None:
    client, body = hooks.client("ann", realm={"roles": ["editor", "viewer"]}), b"\xef\xbb\xbf\xff{ \r\n"
    token = client.headers.pop("authorization").removeprefix("Bearer ")
    headers = [
        ("X-Signature", "a"),
        ("x-signature", "b"),
        ("content-type", "a/b"),
        ("content-encoding", "br"),
    ]
    headers += [("cookie", "secret"), ("afdg-mode", "send"), ("idempotency-key", "")]
    path, before = f"{route}/a%2F%C3%BC/more", time.time()
    response = client.put(f"{path}?x=100%25+&access_token={token}&x", content=body, headers=headers)
    assert (response.status_code, response.headers["x-count"]) == (207, "0"), response.text
    assert response.headers["content-type"] == "text/plain; charset=utf-8"
    *seen, time_ms, roles = response.json()
    chosen = {"content-type": "a/b", "x-signature": "a, b"}
    assert (seen, roles) == (["PUT", path, "x=100%25+&x", chosen, body.hex()], ["editor", "viewer"])
    assert before - 5 < time_ms / 1_000 < time.time() + 5
    assert (client.head(path).status_code, client.get(path).json()[0]) == (207, "GET")
    assert reason_of(client.post(path, content=1_001 * b"x")) == (413, "MESSAGE_TOO_LARGE")
    assert reason_of(client.post(f"{route}/a%FF")) == (400, "KEY_MALFORMED")
    assert reason_of(client.post(route)) == (400, "KEY_MISSING")


def check_changes(hooks: PublicGrid, anyone: httpx.Client, route: str) -> None:
    def post(wanted: str, event: object, attempt: int = 0) -> str:
        response = anyone.post(f"{route}/a/{wanted}", json={"event": {"id": event}, "attempt": attempt})
        assert response.status_code == 200, response.text
        return response.text

    assert in_parallel(lambda attempt: post("count", "one", attempt), range(8)) == 8 * ["1"]
    assert [post("act", 2), post("act", 2, 1), post("sleep", 3), post("sleep", 3, 1)] == [
        "12",
        "12",
        "13",
        "13",
    ]
    assert [post("count", None), post("count", None)] == ["14", "15"]
    errors = hooks.grid.output("errors")
    assert "Hooks" not in errors, errors


def check_guide(anyone: httpx.Client, route: str) -> None:
    def post(secret: str, delivery: str) -> httpx.Response:
        headers, body = providers.github(secret, delivery, "star", {"action": "créé"})
        return anyone.post(route, headers=headers, content=body)

    secret = SECRETS["GITHUB_SECRET"]
    # A forged request neither takes the id of a later one, nor gets the response to an earlier one.
    assert reason_of(post("wrong", "1")) == (403, "BAD_SIGNATURE")
    assert [post(secret, delivery).text for delivery in "121"] == ["event 1", "event 2", "event 1"]
    assert reason_of(post("wrong", "1")) == reason_of(anyone.post(route)) == (403, "BAD_SIGNATURE")


def check_overtaking(hooks: PublicGrid, anyone: httpx.Client) -> None:
    """The second request would change nothing if it ran before the first one has ended."""
    route, grid = "/http/python.v1.Switch/Turn/a", hooks.grid
    statuses = [
        anyone.post(f"{route}?switch", content="on"),
        anyone.post(route, content="off"),
        anyone.get(route),
    ]
    assert [response.status_code for response in statuses] == [202, 202, 200]
    grid.output("call", "python.v1.Gate/switch", "Open")
    grid.lines("message", "list", until=lambda messages: not messages)
    assert anyone.get(route).text == "off"
    grid.output("type", "pause", "python.v1.Switch", "--method=Turn", "--reason=test")
    grid.wait("the pause stops trials", lambda: anyone.get(route).status_code == 503)


def check_refusal_after_change(hooks: PublicGrid, anyone: httpx.Client) -> None:
    """The request is stored, although workers send a handler's changes only with its response."""
    for language in LANGUAGES:
        refused = anyone.post(f"/http/{language}.v1.Hooks/Take/a/later")
        assert reason_of(refused) == (400, "LATER")
        history = hooks.grid.output("agent", "history", f"{language}.v1.Hooks/a")
        assert re.search(rf"Take \(send\).*{refused.headers['afdg-message-id']}", history), history


def check_failing_handler(hooks: PublicGrid, anyone: httpx.Client) -> None:
    route, headers = "/http/python.v1.Gate/Enter/gate", {"x-id": "1", "authorization": "Basic own"}
    accepted = anyone.post(route, headers=headers)
    assert (accepted.status_code, accepted.text) == (202, "")
    assert reason_of(anyone.post(route, headers=headers)) == (409, "DEADLINE_EXCEEDED")
    # The request survives its leader.
    leader = hooks.grid.json("region", "list")[0]["leader_name"]
    hooks.grid.kill(leader)
    hooks.grid.repeat("call", "python.v1.Gate/gate", "Open")
    hooks.grid.wait("the request has ended", lambda: anyone.post(route, headers=headers).status_code == 200)
    repeated = anyone.post(route, headers=headers)
    assert (repeated.text, repeated.headers["afdg-message-id"]) == (
        "Basic own",
        accepted.headers["afdg-message-id"],
    )

    assert anyone.get(f"{route}?/next").headers["location"] == "/next"
    injected = anyone.get(f"{route}?/next%0D%0Aset-cookie:a")
    assert reason_of(injected) == (500, "INTERNAL") and not {"location", "set-cookie"} & set(injected.headers)
    assert "line break" in hooks.grid.log("extension")


def check_rate(hooks: PublicGrid) -> None:
    hooks.add_rules([*rule("anonymous", "rust.v1.Hooks/slow", "Take"), "--per-second=1"])
    anyone = hooks.client()
    hooks.grid.wait("a refusal", lambda: anyone.get("/http/rust.v1.Hooks/Take/slow").status_code == 429)


def test_the_shop_counts_each_payment_once(afdg: Path, scratch: Path, as_administrator: None) -> None:
    project = Project(afdg, scratch / "project")
    project.files.append(Path(shutil.copy(EXAMPLE / "shop.py", project.folder)))
    shutil.copytree(EXAMPLE / "proto", project.proto)
    with PublicGrid(project, "shop.v1.Shop").running() as shop:
        shop.add_rules(rule("anonymous", SHOP, "Stripe", "Github", "Slack"))
        anyone, grid = shop.client(), shop.grid

        def post(method: str, delivery: tuple[dict[str, str], bytes]) -> httpx.Response:
            return anyone.post(f"/http/shop.v1.Shop/{method}/acme", headers=delivery[0], content=delivery[1])

        def deliver(method: str, *deliveries: tuple[dict[str, str], bytes]) -> None:
            for delivery in deliveries:
                # As providers do, repeats a delivery until it succeeds.
                grid.wait("a delivery succeeds", lambda delivery=delivery: post(method, delivery).is_success)

        def paid(event: str, payment: str, cents: int, age: int = 0, secret: str = stripe) -> object:
            subject = {"id": payment, "amount_received": cents}
            return providers.stripe(secret, event, "payment_intent.succeeded", subject, age)

        def refunded(event: str, cents: int) -> object:
            subject = {"id": "ch_1", "payment_intent": "pi_1", "amount_refunded": cents}
            return providers.stripe(stripe, event, "charge.refunded", subject)

        def issue(
            delivery: str, state: str, day: int, media: str = providers.JSON, secret: str = github
        ) -> object:
            fields = {"number": 7, "state": state, "updated_at": f"2026-05-0{day}T10:00:00Z", "title": "é+&"}
            return providers.github(secret, delivery, "issues", {"issue": fields}, media)

        def mention(event: str, age: int = 0, secret: str = slack) -> object:
            fields = {
                "type": "event_callback",
                "event_id": event,
                "event": {"type": "app_mention", "text": event},
            }
            return providers.slack(secret, fields, age_seconds=age)

        before = shop.stored_entries()
        for _ in range(10):
            for method, delivery, reason in [
                ("Stripe", paid("evt_1", "pi_1", 1, secret="wrong"), "BAD_SIGNATURE"),
                ("Stripe", paid("evt_1", "pi_1", 1, age=600), "OLD_SIGNATURE"),
                ("Stripe", (paid("evt_1", "pi_1", 1)[0], paid("evt_1", "pi_1", 2)[1]), "BAD_SIGNATURE"),
                ("Github", issue("d1", "open", 9, secret="wrong"), "BAD_SIGNATURE"),
                ("Slack", mention("Ev1", secret="wrong"), "BAD_SIGNATURE"),
                ("Slack", mention("Ev1", age=600), "OLD_SIGNATURE"),
            ]:
                assert reason_of(post(method, delivery)) == (403, reason)
        challenge = providers.slack(slack, {"type": "url_verification", "token": "t", "challenge": "3eZ"})
        assert post("Slack", challenge).json() == {"challenge": "3eZ"}
        assert post("Github", providers.github(github, "d0", "ping", {"zen": "Speak."})).text == "pong"
        # The region's housekeeping may store an entry meanwhile.
        assert shop.stored_entries() - before < 5 and not grid.lines("agent", "list")

        deliver("Stripe", refunded("evt_3", 300), refunded("evt_2", 100))
        in_parallel(lambda age: deliver("Stripe", paid("evt_1", "pi_1", 990, age)), range(8))
        grid.kill(grid.json("region", "list")[0]["leader_name"])
        deliver("Stripe", paid("evt_1", "pi_1", 990), paid("evt_4", "pi_1", 990), paid("evt_5", "pi_2", 10))
        deliver(
            "Github",
            issue("d2", "closed", 2, providers.FORM),
            issue("d1", "open", 1),
            issue("d2", "closed", 2),
        )
        deliver("Slack", mention("Ev2"), mention("Ev1"), mention("Ev2", age=60))
        grid.lines("message", "list", until=lambda messages: not messages)
        revenue = providers.slack(slack, {"command": "/revenue", "text": "a b"}, providers.FORM)
        assert post("Slack", revenue).json() == {"text": "700 cents"}
        stored = json.loads(grid.repeat("agent", "export", "--type", "shop.v1.Shop"))["entities"]
        assert stored["totals"] == [{"paid_cents": 1_000, "refunded_cents": 300}]
        assert (stored["issue/7"][0]["state"], stored["mentions"]) == ("closed", ["Ev2", "Ev1"])
