"""Code that a type checker accepts does what it says: one cluster, and a client that writes JSON by hand."""

import json
import uuid
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from connect_cases.commands import run

from support.collector import Collector, send_traces
from support.grid import Grid
from support.waiting import SECONDS_MAX
from workers.client import Client
from workers.project import LANGUAGES, PROGRAMS, Project

BOOKING = {"seats": 0, "name": "", "at": "1970-01-01T00:00:00Z"}
DEBTS = {
    "small": ("9.50", "2027-01-01T12:00:00+05:00"),
    "equal": ("100.00", "2027-01-01T08:00:00Z"),
    "large": ("1000", "2027-01-01T08:00:00.5Z"),
    "credit": ("-200.5", "2027-01-01T04:00:00-05:00"),
}
# Programs that change a profile through the output of `afdg generate`, and print its number of roles.
# TypeScript's `Profile.partial()` has no title, so its message is named after the request's field.
CALLERS = {
    "python": """
import sys, afdg, declarations
Billing = declarations.Billing
Profile = getattr(declarations, "Profile", None) or declarations.BillingUpdateRequestChange
for change in [Profile(roles=["admin"]), Profile(name="Ann"), Profile(roles=[])]:
    print(len(afdg.Client(sys.argv[1]).call(Billing.at(sys.argv[2]).update(change=change)).roles))
""",
    "typescript": """
import { Client } from "afdg";
import { Billing } from "./declarations.js";
const [client, agent] = [new Client(process.argv[2]), Billing.at(process.argv[3])];
for (const change of [{ roles: ["admin"] }, { name: "Ann" }, { roles: [] }]) {
  console.log(`${(await client.call(agent.update({ change }))).roles.length}`);
}
""",
}


@pytest.fixture(scope="module")
def project(afdg, node_sdk, tmp_path_factory) -> Project:
    return Project(afdg, tmp_path_factory.mktemp("billing") / "project", "billing.py", "billing.ts")


@pytest.fixture(scope="module")
def shared_grid(project, python_sdk) -> Iterator[Grid]:
    flags = ["--with-examples", "--workers=1", *project.flags]
    grid = Grid(project.afdg, tls=False, http_origins=["https://shop.example"], node_flags=flags)
    with pytest.MonkeyPatch.context() as patch, Collector() as collector:
        patch.setenv("AFDG_PYTHON", str(python_sdk))
        project.write_proto()
        send_traces(grid, collector, 1.0)
        with grid:
            grid.wait_for_newest_format()
            yield grid


class Billing:
    """A new agent."""

    def __init__(self, grid: Grid, language: str) -> None:
        self.grid, self.language = grid, language
        self.type, self.key = f"{language}.v1.Billing", uuid.uuid4().hex
        self.http = httpx.Client(
            base_url=f"http://{grid.http['extension']}", timeout=SECONDS_MAX, trust_env=False
        )

    def post(self, method, prefix="", headers=None, **fields):
        path = f"{prefix}/{self.type}/{method}"
        return self.http.post(path, json={"key": self.key, **fields}, headers=headers)

    def call(self, method, **fields):
        response = self.post(method, **fields)
        assert response.is_success, response.text
        return response.json()

    def refusal(self, method, **fields):
        response = self.post(method, **fields)
        assert response.status_code == 400, response.text
        assert response.json()["details"][0]["debug"]["reason"] == "REQUEST_MALFORMED"
        return response.json()["message"]

    def notes(self):
        return self.call("GetNotes")["value"]


@pytest.fixture(params=LANGUAGES)
def billing(request, shared_grid) -> Iterator[Billing]:
    agent = Billing(shared_grid, request.param)
    with agent.http:
        yield agent


def test_an_actions_result_arrives_and_a_past_time_means_now(billing, scratch):
    assert billing.call("Pay", file=str(scratch / "charges")) == {"value": "990 in 2031"}
    assert (scratch / "charges").read_text() == "charged\n"
    billing.grid.wait("the send", lambda: billing.notes() == ["paid"])


def test_a_broken_constraint_is_refused_with_its_field(billing, project):
    assert "cents" in billing.refusal("Withdraw", cents=-50, lines=[])
    assert "count" in billing.refusal("Withdraw", cents=1, lines=[{"count": 1}, {"count": 0}])
    grpc = Client(billing.grid.listen["extension"], project)
    error = grpc.failure(f"{billing.type}/{billing.key}", "Withdraw")
    assert error.reason == "REQUEST_MALFORMED" and "cents" in error.message
    assert billing.notes() == []


def test_a_missing_argument_is_refused_and_a_zero_is_not(billing, project):
    agent = f"{billing.type}/{billing.key}"
    for name in BOOKING:
        others = {other: item for other, item in BOOKING.items() if other != name}
        assert f"'{name}'" in billing.refusal("Book", **others)
        assert f"'{name}'" in billing.refusal("Book", prefix="/send", **others, **{name: None})
        billing.grid.fails("call", agent, "Book", json.dumps(others), saying=name)
    # Protobuf has no bytes for a zero, but it tells whether a time is there.
    grpc = Client(billing.grid.listen["extension"], project)
    assert "at" in grpc.failure(agent, "Book").message
    grpc.call(agent, "Book", at={})
    billing.call("Book", **BOOKING)
    assert billing.notes() == ["0 free", "0 free"]


def test_a_send_with_an_invalid_literal_is_not_retried(billing, project):
    assert '"free", "paid"' in billing.refusal("Book", prefix="/send", **BOOKING, plan="gold")
    grpc = Client(billing.grid.listen["extension"], project)
    grpc.call(f"{billing.type}/{billing.key}", "Book", {"afdg-mode": "send"}, at={}, plan="gold")
    letters = billing.grid.lines("dead-letter", "list", until=lambda all_: billing.key in str(all_))
    assert [letter["attempts"] for letter in letters if billing.key in str(letter)] == [1]


def test_absent_fields_stay_absent_and_empty_ones_stay_empty(billing, project):
    def update(**change):
        return {"phone": None} | billing.call("Update", change=change)

    whole = {"name": "Ann", "roles": ["admin"], "phone": "5"}
    assert update(**whole) == whole
    assert update(name="Anna") == whole | {"name": "Anna"}
    grpc = Client(billing.grid.listen["extension"], project)
    agent = f"{billing.type}/{billing.key}"
    assert grpc.call(agent, "Update", change={"name": ""}).roles == ["admin"]
    assert update() == whole | {"name": ""}
    assert update(phone=None) == {"name": "", "roles": ["admin"], "phone": None}
    assert update(roles=[])["roles"] == []
    update(**whole)
    emptied = grpc.call(agent, "Update", change={}, afdg_given=["change.roles"])
    assert (emptied.roles, emptied.phone) == ([], "5")


@pytest.mark.parametrize("caller", CALLERS)
def test_generated_declarations_can_leave_out_a_list_or_empty_it(billing, project, python_sdk, caller):
    folder, ending = project.folder / billing.key, LANGUAGES[caller]
    folder.mkdir()
    proto = project.proto / billing.language / "v1" / f"{billing.language}.proto"
    run(project.afdg, "generate", f"--{caller}", proto, "--out", folder / f"declarations{ending}")
    (folder / f"caller{ending}").write_text(CALLERS[caller])
    runtime = [python_sdk] if caller == "python" else ["node", "--import=tsx"]
    printed = run(*runtime, f"caller{ending}", str(billing.http.base_url), billing.key, cwd=folder)
    assert printed.split() == ["1", "1", "0"]


def test_unions_and_nested_collections_have_plain_json(billing):
    full = {"tags": [], "groups": {"a": [1.5], "b": []}, "rows": [[], ["x"]], "codes": ["c"]}
    empty = {"tags": None, "groups": {}, "rows": [], "codes": []}
    for order in [
        {"payment": {"type": "card", "number": "4"}, **full},
        {"payment": {"type": "sepa", "iban": ""}, **empty},
    ]:
        assert {"tags": None} | billing.call("Order", order=order, password="s3") == order
        printed = billing.grid.json(
            "call", f"{billing.type}/cli", "Order", json.dumps({"order": order, "password": ""})
        )
        assert printed["payment"] == order["payment"] and printed["rows"] == order["rows"]
    assert billing.notes() == ["s3", "s3"]
    assert '"card", "sepa"' in billing.refusal("Order", order={"payment": {"type": "cash"}}, password="")
    assert "iban" in billing.refusal("Order", order={"payment": {"type": "sepa"}}, password="")


def test_decimals_and_times_compare_by_value(billing, duckdb):
    for key, (owed, due) in DEBTS.items():
        billing.call("Owe", key=key, owed=owed, due=due)
    table = f'(select key, debt[-1].owed as owed, debt[-1].due as due from agents."{billing.type}")'
    for condition, keys in [
        ("owed > 100", "large"),
        ("owed <= 100", "credit equal small"),
        ("owed = 9.5", "small"),
        ("due > '2027-01-01T08:00:00Z'", "credit large"),
        ("due = '2027-01-01T09:00:00+01:00'", "equal"),
        ("due < '2027-01-01T08:00:00.25Z'", "equal small"),
    ]:
        request = {"conditions": ["debt." + condition.replace("'", '"')]}

        def find(request=request):
            return billing.http.post(f"/find/{billing.type}", json=request).raise_for_status().json()

        billing.grid.wait("the index", lambda: find()["isIndexed"])
        assert sorted(find()["keys"]) == keys.split(), condition
        # TypeScript has no type for decimals.
        if billing.language == "python" or "due" in condition:
            rows = billing.grid.lines("sql", f"select key from {table} where {condition} order by 1")
            assert [row["key"] for row in rows] == keys.split(), condition


def test_an_unused_call_is_logged_with_its_line(billing):
    file = PROGRAMS / f"billing{LANGUAGES[billing.language]}"
    [line] = [number for number, text in enumerate(file.read_text().splitlines(), 1) if "forgotten" in text]

    def is_logged():
        billing.call("Forget")
        return any(f"{file.name}:{line}" in billing.grid.log(node) for node in billing.grid.nodes)

    billing.grid.wait("the warning", is_logged)


def test_an_action_has_the_trace_and_what_the_start_hook_has_opened(billing):
    trace = uuid.uuid4().hex
    headers = {"traceparent": f"00-{trace}-00f067aa0ba902b7-01"}
    worker, traceparent = billing.call("Inspect", headers=headers)["value"].split()
    assert Path(f"/proc/{worker}").exists() and traceparent.startswith(f"00-{trace}-")


def test_openapi_has_docs_values_and_required_fields(billing):
    api = billing.http.get("/openapi.json").json()
    schemas = api["components"]["schemas"]
    assert "Books some seats." in str(api["paths"][f"/{billing.type}/Book"])
    request = schemas[f"{billing.type}BookRequest"]
    assert set(request["required"]) == set(BOOKING)
    assert request["properties"]["plan"]["enum"] == ["free", "paid"]
    assert schemas[f"{billing.language}.v1.Order"]["description"] == "An order with everything."
