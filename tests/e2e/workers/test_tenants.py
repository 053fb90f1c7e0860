"""Users see no internal texts, reach their own agents, and can't crowd each other out."""

import contextlib
import json
import queue
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc
import httpx
import pytest

from support import stubs
from support.tokens import jwt
from workers.client import CHANNEL_OPTIONS, Client
from workers.grid import metric
from workers.project import Project
from workers.public import TOKEN_SECONDS, PublicGrid, reason_of

TENANT = "python.v1.Tenant"
OWN = ["jwt:*", "call", f"{TENANT}/{{subject}}"]
LARGE = 1_000_000 * "x"
EVENTS = {"accept": "text/event-stream"}
grid_pb2, grid_pb2_grpc = stubs.load("afdg/v1/grid.proto")


@pytest.fixture
def tenants(afdg: Path, scratch: Path, as_administrator: None) -> Iterator[PublicGrid]:
    with PublicGrid(Project(afdg, scratch / "project", "tenants.py"), TENANT).running() as running:
        running.add_rules(OWN)
        yield running


def post(client: httpx.Client, method: str, key: str, route: str = "", **fields: object) -> httpx.Response:
    return client.post(f"{route}/{TENANT}/{method}", json={"key": key, **fields})


def events_of(response: httpx.Response) -> Iterator[dict[str, str]]:
    event: dict[str, str] = {}
    for line in response.iter_lines():
        if line:
            name, _, event[name] = line.partition(": ")
        else:
            yield from [event] if "data" in event else []
            event = {}


def test_identities_claims_and_errors(tenants: PublicGrid) -> None:
    check_identities(tenants)
    check_claims(tenants)
    check_errors(tenants)
    check_recreated_list(tenants)
    post(tenants.client("ann"), "Note", "ann", text="a\nERROR forged")
    lines = tenants.grid.lines("agent", "logs", f"{TENANT}/ann")
    assert [line["text"] for line in lines if "forged" in line["text"]] == ["noted a\\nERROR forged"]


def check_identities(tenants: PublicGrid) -> None:
    for subject in ["o'brien@example.com", "CORP\\ann", 'zoe\u0308 "z"']:
        assert post(tenants.client(subject), "Who", subject).json()["value"] == [f"jwt:{subject}"]
    assert reason_of(post(tenants.client("CORP\nick"), "Who", "CORP\\nick")) == (403, "ACCESS_DENIED")
    missing = post(tenants.client(), "Who", "ann")
    assert (reason_of(missing), missing.headers["www-authenticate"]) == ((401, "NOT_AUTHENTICATED"), "Bearer")


def check_claims(tenants: PublicGrid) -> None:
    tenants.add_rules(
        ["jwt:*", "call", f"{TENANT}/org:{{claim.org}}", "--method=Who"],
        ["claim:role=editor", "call", f"{TENANT}/org:{{claim.org}}", "--method=Note"],
        ["claim:plan=pro", "call", f"{TENANT}/pro", "--method=Who"],
    )
    for plan, status in [("pro", 200), (["free", "pro"], 200), ("professional", 403), ({"pro": "pro"}, 403)]:
        client = tenants.client("ann", **{"https://example.com/app.plan": plan})
        assert post(client, "Who", "pro").status_code == status
    editor = tenants.client("ann", org=["acme", 7], realm={"roles": ["editor"]}, email="secret")
    viewer = tenants.client("bob", org="acme", role="editor", realm={"roles": ["viewer"]})
    assert post(editor, "Who", "org:7").json()["value"] == ["jwt:ann", "acme", "7", "editor"]
    assert (
        post(editor, "Note", "org:acme", text="a").is_success and post(viewer, "Who", "org:acme").is_success
    )
    for client, method, key in [(viewer, "Note", "org:acme"), (editor, "Who", "org:bolt")]:
        assert reason_of(post(client, method, key, **{"text": "a"} if method == "Note" else {}))[0] == 403
    test = ["rule", "test", "jwt:ann", f"{TENANT}/org:acme", "Note", "--claim=org=acme"]
    assert tenants.grid.run(*test, "--claim=role=editor") and not tenants.grid.run(*test)


def check_errors(tenants: PublicGrid) -> None:
    ann, admin, grid = tenants.client("ann"), tenants.client("admin"), tenants.grid
    over_grpc = Client(grid.listen["extension"], tenants.project)
    as_ann = {"authorization": ann.headers["authorization"]}
    for how, reason in [
        ("action", "ACTION_FAILED"),
        ("handler", "HANDLER_PANICKED"),
        ("call", "HANDLER_PANICKED"),
    ]:
        assert "sk_secret" in post(admin, "Fail", "ann", how=how).text
        failed = post(ann, "Fail", "ann", how=how)
        error, message_id = failed.json(), failed.headers["afdg-message-id"]
        assert reason_of(failed)[1] == reason and error["message"].endswith(message_id), error
        assert error["details"][0]["debug"]["metadata"]["message_id"] == message_id
        by_grpc = over_grpc.failure(f"{TENANT}/ann", "Fail", as_ann, how=how)
        assert by_grpc.reason == reason
        assert all(text not in f"{failed.text} {by_grpc}" for text in ["sk_secret", "tenants.py"])
        if how != "call":
            assert "sk_secret" in grid.output("agent", "logs", "--message", message_id), (
                "an operator finds the cause"
            )
    assert post(ann, "Fail", "ann", how="refusal").json()["message"] == "all seats are taken"

    check_errors_of_many(tenants, as_ann)
    with ann.stream("GET", f"/{TENANT}/Watch?key=ann", headers=EVENTS) as stream:
        post(ann, "Note", "ann", text="fail")
        failure = next(event for event in events_of(stream) if event.get("event") == "failure")
    assert "HANDLER_PANICKED" in failure["data"] and "sk_secret" not in failure["data"]
    post(ann, "Forget", "ann")


def check_errors_of_many(tenants: PublicGrid, as_ann: dict[str, str]) -> None:
    """The errors of these calls are part of a response."""
    tenants.add_rules(["jwt:ann", "call", f"{TENANT}/ann*"])
    post(tenants.client("ann"), "Note", "ann", text="a")
    # This is the request {"how": "action"}.
    fail, metadata = {"method": "Fail", "request": b"\x12\x06action"}, list(as_ann.items())
    call = grid_pb2.CallRequest(agent=f"{TENANT}/ann", **fail)
    with grpc.insecure_channel(tenants.grid.listen["extension"], CHANNEL_OPTIONS) as channel:
        stub = grid_pb2_grpc.GridStub(channel)
        for responses in [
            [stub.CallMany(grid_pb2.CallManyRequest(calls=[call]), metadata=metadata)],
            stub.Pipe(iter([grid_pb2.PipeRequest(id=1, call=call)]), metadata=metadata),
            stub.Scatter(grid_pb2.ScatterRequest(type=TENANT, key_prefix="ann", **fail), metadata=metadata),
        ]:
            shown = b"".join(response.SerializeToString() for response in responses)
            assert b"ACTION_FAILED" in shown and b"sk_secret" not in shown, shown


@pytest.mark.release
def test_an_open_pipe_follows_the_first_rules(afdg: Path, scratch: Path, as_administrator: None) -> None:
    def fail() -> bytes:
        # This is the request {"how": "action"}.
        call = grid_pb2.CallRequest(agent=f"{TENANT}/ann", method="Fail", request=b"\x12\x06action")
        requests.put(grid_pb2.PipeRequest(call=call))
        return next(responses).SerializeToString()

    requests = queue.SimpleQueue()
    with (
        PublicGrid(Project(afdg, scratch / "project", "tenants.py"), TENANT).running() as tenants,
        grpc.insecure_channel(tenants.grid.listen["extension"], CHANNEL_OPTIONS) as channel,
    ):
        as_ann = [("authorization", f"Bearer {jwt(TOKEN_SECONDS, 'ann')}")]
        responses = grid_pb2_grpc.GridStub(channel).Pipe(iter(requests.get, None), metadata=as_ann)
        assert b"sk_secret" in fail()
        tenants.add_rules(OWN)
        shown = fail()
        requests.put(None)
        assert b"ACTION_FAILED" in shown and b"sk_secret" not in shown, shown


def check_recreated_list(tenants: PublicGrid) -> None:
    ann = tenants.client("ann")
    for text in "abc":
        post(ann, "Note", "ann", text=text)
    with ann.stream("GET", f"/{TENANT}/Watch?key=ann") as stream:
        cursor = next(event["id"] for event in events_of(stream) if '"c"' in event["data"])
    tenants.grid.output("agent", "delete", f"{TENANT}/ann", "--reason=test")
    for text in "abcde":
        post(ann, "Note", "ann", text=text)
    resumed = ann.get(
        f"/{TENANT}/Watch?key=ann", headers={"last-event-id": cursor, "connect-timeout-ms": "9000"}
    )
    assert reason_of(resumed) == (400, "CURSOR_OUT_OF_RANGE")


@pytest.mark.release
def test_one_identity_fills_its_shares_and_another_goes_on(tenants: PublicGrid) -> None:
    tenants.add_rules(
        ["jwt:*", "call", f"{TENANT}/shared"], ["jwt:slow", "call", f"{TENANT}/org", "--per-second=2"]
    )
    eve, ann, grid = tenants.client("eve"), tenants.client("ann"), tenants.grid
    with contextlib.ExitStack() as streams:

        def open_stream(client: httpx.Client, key: str, padding: str) -> Iterator[bytes]:
            request = json.dumps({"key": key, "padding": padding}).encode()
            body, headers = len(request).to_bytes(5) + request, {"content-type": "application/connect+json"}
            opening = client.stream("POST", f"/{TENANT}/Watch", content=body, headers=headers)
            return streams.enter_context(opening).iter_raw()

        post(eve, "Note", "eve", text="first")
        post(ann, "Note", "ann", text="first")
        kept = []

        def refusal_of_stream(number: int) -> str:
            kept.append(open_stream(eve, "eve", f"{number}{LARGE}"))
            return next(kept[-1]).decode(errors="replace")

        fill("memory for the requests of open streams", refusal_of_stream)

        def refusal_of_wait(_: int) -> str:
            post(eve, "Wait", "eve", "/send", seconds=3_600, padding=LARGE).raise_for_status()
            # This turn follows the first one of the send.
            return post(eve, "GetRefusal", "eve").text

        fill("the room for suspended messages", refusal_of_wait)
        delayed = {"key": "eve", "text": 3 * LARGE}
        fill("the room for sends", lambda _: eve.post(f"/send/{TENANT}/Note?delay=1h", json=delayed).text)

        assert b"first" in next(open_stream(ann, "ann", LARGE))
        assert post(ann, "Wait", "ann", seconds=0.01, padding=LARGE).is_success
        assert ann.post(f"/send/{TENANT}/Note?delay=1h", json={"key": "ann", "text": LARGE}).is_success

    check_mailbox(tenants, ann)
    slow = tenants.client("slow")
    attach = {"key": "org", "idempotencyKey": "none"}
    grid.wait("attaches count", lambda: slow.post(f"/attach/{TENANT}/Note", json=attach).status_code == 429)
    grid.wait("the streams are closed", lambda: metric(grid, "extension", "afdg_extension_streams") == 0)


def check_mailbox(tenants: PublicGrid, ann: httpx.Client) -> None:
    tenants.grid.output("type", "limit", TENANT, "mailbox_messages_max=16", "--reason=test")
    released = tenants.project.folder / "released"
    assert post(ann, "Hold", "shared", "/send", until=str(released)).is_success
    # Eve has used up her share of the inbox, so Bob fills the mailbox.
    bob = tenants.client("bob")
    fill("the mailbox", lambda _: post(bob, "Note", "shared", "/send", text="a").text, "bob")
    assert post(ann, "Note", "shared", "/send", text="a").is_success
    released.touch()


def fill(what: str, take: Callable[[int], str], who: str = "eve") -> None:
    """Takes more of a limit until a refusal names the share."""
    for number in range(100):
        if "has used up" in (text := take(number)):
            assert f"'jwt:{who}' has used up its share of" in text and what in text, text
            return
    raise AssertionError(f"there is no share of {what}: {text[:500]}")
