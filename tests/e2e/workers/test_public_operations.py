"""HTTP methods, claims and cursors with splits and backups."""

from pathlib import Path

import httpx

from support import forms
from support.grid import REASON
from workers.project import Project
from workers.public import PublicGrid, reason_of

TENANT = "python.v1.Tenant"
CLAIMS = {"org": ["münchen", "b"], "realm": {"roles": ["editor"]}}


def next_event(client: httpx.Client, cursor: str = "") -> str:
    """Returns the cursor of the event after this one."""
    with client.stream("GET", f"/{TENANT}/Watch", params={"key": "münchen", "cursor": cursor}) as stream:
        return next(line.removeprefix("id: ") for line in stream.iter_lines() if line.startswith("id: "))


@forms.long
def test_a_request_survives_a_split_and_a_restore(afdg: Path, scratch: Path, as_administrator: None) -> None:
    released = scratch / "released"

    def create(name: str) -> PublicGrid:
        return PublicGrid(Project(afdg, scratch / name, "tenants.py"), TENANT)

    def deliver(client: httpx.Client) -> httpx.Response:
        return client.post(f"/http/{TENANT}/Hook/münchen", headers={"x-id": "1"}, content=str(released))

    def finish(of: PublicGrid) -> None:
        ann = of.client("ann", **CLAIMS)
        of.grid.wait("the request has ended", lambda: deliver(ann).status_code == 200)
        assert deliver(ann).text == "münchen b first hook"
        assert next_event(ann, cursor) == cursor.replace("0.", "1.")
        assert reason_of(deliver(of.client("bob", org="münchen"))) == (403, "ACCESS_DENIED")

    with create("first").running() as first:
        own = ["claim:role=editor", "call", f"{TENANT}/{{claim.org}}"]
        first.add_rules(own, [*own, "--method=$http:Hook"])
        ann, grid = first.client("ann", **CLAIMS), first.grid
        ann.post(f"/{TENANT}/Note", json={"key": "münchen", "text": "first"}).raise_for_status()
        assert deliver(ann).status_code == 202
        cursor = next_event(ann)
        assert cursor.startswith("0.list-")
        grid.output("backup", "create", scratch / "backups")
        grid.repeat("cluster", "set", "regions_per_node=0", REASON)
        grid.answer("region", "split", str(grid.answer("region", "list")[0]["id"]), "--wait", REASON)
        released.touch()
        finish(first)
    with create("restored").running() as restored:
        restored.grid.output("restore", scratch / "backups", REASON)
        finish(restored)
