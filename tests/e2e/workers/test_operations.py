"""Agents of both languages work with imports, shifts, moves, backups and access rules."""

import json
import os
from pathlib import Path
from unittest import mock

from support import forms
from support.agents import last_items
from support.grid import REASON, SPARE_NODE, Grid
from support.ledger import assert_equal, totals_of
from support.tokens import accept_tokens
from workers.client import Client, Load
from workers.grid import check_nothing_is_left, create_grid, some_leader, wait_until_ready
from workers.project import LANGUAGES, Project

PROGRAMS = ["bank.py", "bank.ts"]
TYPES = [f"{language}.v1.Customer" for language in LANGUAGES]
# Each lane of the load has one of the imported agents.
LANES = 8
IMPORTED = {"count": 1, "cents": 2**40}
KEYED = {"afdg-idempotency-key": "before-the-backup"}


@forms.short_in_release
def test_agents_work_with_imports_shifts_moves_backups_and_rules(
    afdg: Path, full: bool, scratch: Path
) -> None:
    project = Project(afdg, scratch / "project", *PROGRAMS)
    agents = [f"{TYPES[number % len(TYPES)]}/{number}" for number in range(20_000 if full else 100)]
    with create_grid(project) as grid:
        client = Client(grid.listen["extension"], project)
        backups = grid.folder / "backups"

        def buy(lane: int, number: int) -> None:
            total = client.call(agents[lane], "Buy", cents=1)
            assert (total.count, total.cents) == (1 + number, IMPORTED["cents"] + number), total

        grid.wait_for_newest_format()
        import_agents(grid, agents)
        load = Load(LANES, buy, pause_seconds=0.02)
        with load.running():
            split_and_move(grid, load)
        replies = [client.call(f"{name}/ann", "Buy", KEYED, cents=5) for name in TYPES]
        grid.output("backup", "create", backups)
        with create_grid(project, regions=2) as new:
            new_client = Client(new.listen["extension"], project)
            new.wait_for_newest_format()
            new.output("restore", backups, REASON)
            for name, reply in zip(TYPES, replies, strict=True):
                assert new_client.call(f"{name}/ann", "Buy", KEYED, cents=5).count == reply.count
                assert_equal(name, *(totals_of(last_items(one, name, "total")) for one in [new, grid]))
                assert new_client.call(f"{name}/ann", "Buy", cents=1).cents == 6
            check_nothing_is_left(new)
        check_nothing_is_left(grid)
        check_access(grid, client)
    print(f"{len(agents):,} agents, {sum(load.counts):,} calls")


def import_agents(grid: Grid, agents: list[str]) -> None:
    """The workers check each imported item."""
    file = grid.folder / "agents.jsonl"

    def write(names: list[str], total: dict[str, object]) -> None:
        lines = (json.dumps({"agent": name, "entities": {"total": [total]}}) for name in names)
        file.write_text("\n".join(lines))

    for name in TYPES:
        write([f"{name}/unreadable"], {"count": 1, "cents": "much"})
        refused = grid.execute("agent", "import", file, REASON)
        assert refused.returncode != 0 and "cents" in refused.stdout + refused.stderr, refused
    write(agents, {**IMPORTED})
    grid.output("agent", "import", file, REASON)
    assert sum(len(last_items(grid, name, "total")) for name in TYPES) == len(agents)


def split_and_move(grid: Grid, load: Load) -> None:
    # Otherwise, the catalog would undo the split.
    grid.output("cluster", "set", "regions_per_node=0", REASON)
    region = str(grid.answer("agent", "describe", f"{TYPES[0]}/0")["region"])
    grid.answer("region", "split", region, "--wait", REASON)
    load.wait_for_progress()
    grid.start(SPARE_NODE)
    wait_until_ready(grid, SPARE_NODE)
    # The catalog refuses to drain a node while another is suspect.
    drained = some_leader(grid)
    grid.wait("the node is drained", lambda: grid.run("node", "drain", drained, "--wait", REASON))
    grid.answer("region", "list", until=lambda all_: SPARE_NODE in [it["leader_name"] for it in all_])
    load.wait_for_progress()


def check_access(grid: Grid, client: Client) -> None:
    """Each token equals its name."""
    accept_tokens(grid, "admin", "ann")
    with mock.patch.dict(os.environ, AFDG_TOKEN="admin"):
        grid.wait("the token is known", lambda: grid.run("rule", "add", "token:admin", "admin", REASON))
        for name in TYPES:
            grid.output("rule", "add", "token:*", "call", f"{name}/{{subject}}", REASON)
    grid.wait("ann may call", lambda: grid.run("call", f"{TYPES[-1]}/ann", "GetCaller", "--token=ann"))
    grid.wait("the rules apply", lambda: not grid.run("call", f"{TYPES[0]}/ann", "GetCaller"))
    ann = {"authorization": "Bearer ann"}
    for name in TYPES:
        assert client.call(f"{name}/ann", "GetCaller", ann).value == "token:ann"
        assert client.failure(f"{name}/bob", "Buy", ann, cents=1).reason == "ACCESS_DENIED"
        assert client.failure(f"{name}/ann", "Buy", cents=1).reason == "NOT_AUTHENTICATED"
