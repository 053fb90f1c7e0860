"""Updates a grid under load, rolls it back, updates it again and raises its format version.

No call of a stock gRPC client may fail, and every message must take effect once.
"""

import json

import pytest

from support import forms, programs
from support.grid import Grid
from support.updates import ALL, UPGRADE, restart, roll, traffic
from support.waiting import wait_until

# The first rule must keep the caller an administrator.
FIRST_RULE = ["rule", "add", "cert:admin", "admin", "--reason=test"]
INDEX = ["index", "create", "bank.v1.Account", "balance"]
ACCEPT_LOSS = ["region", "recover", "--accept-loss", "--dry-run"]
SUBJECT_RULE = ["rule", "add", "token:*", "call", "bank.v1.Account/{subject}", "--reason=test"]
COMPACT = ["topic", "create", "totals", "--compact", "--reason=test"]
SPLIT = ["region", "split", "1", "--reason=test"]
PAUSE = ["agent", "pause", "counter.v1.Counter/paused", "--reason=test"]
CREATE_TOPIC = ["topic", "create", "events", "--reason=test"]


def change_versions(grid, earlier, current, same_format):
    for binary in [current, earlier, current]:
        roll(grid, binary)
    if same_format:
        grid.wait_for_newest_format()
        return
    wait_until("an upgrade is offered", lambda: "afdg cluster upgrade" in grid.execute("status").stdout)
    grid.output("backup", "create", grid.folder / "backups")
    print(grid.output(*UPGRADE), end="")
    grid.wait_for_newest_format()
    grid.fails(*ACCEPT_LOSS, saying="no loss")
    grid.output(*PAUSE)
    grid.output(*CREATE_TOPIC)
    grid.output(*COMPACT)
    grid.output(*INDEX)
    grid.output(*FIRST_RULE)
    grid.output(*SUBJECT_RULE)
    grid.output("topic", "publish", "events", "upgraded")
    # The catalog refuses a split while a node is suspect.
    wait_until("the split is accepted", lambda: grid.run(*SPLIT))
    wait_until("there is a new region", lambda: grid.status().get("regions", 0) > grid.regions)
    # The servers now read logs and rows with both format versions.
    roll(grid, current)
    assert grid.output("topic", "read", "events").count("upgraded") == 1
    assert json.loads(grid.output("topic", "describe", "totals", "-ojson"))["topic"]["cleanup"] == "compact"
    assert "is paused" in " ".join(grid.execute("call", PAUSE[2], "Get").stderr.split())
    assert SUBJECT_RULE[4] in grid.output("rule", "list", "-ojson")
    # This only waits until the new region has built the index.
    grid.output(*INDEX)
    found = grid.execute("agent", "list", "--type", INDEX[2], "--where=balance > 1")
    assert f"{INDEX[2]}/total" in found.stdout and "checked, with an index" in found.stderr, found


@pytest.mark.parametrize(
    "earlier",
    [pytest.param(None, id="imitated"), pytest.param(programs.PREVIOUS_RELEASE, marks=forms.LONG)],
    indirect=True,
)
def test_an_upgrade_fails_no_call_and_loses_nothing(afdg, earlier, pytestconfig):
    same_format = pytestconfig.getoption("same_format")
    with Grid(earlier, ALL) as grid, grid.connect() as channel:
        grid.afdg = afdg
        with traffic(grid, channel):
            change_versions(grid, earlier, afdg, same_format)
        if same_format:
            return

        restart(grid, "node-1", earlier)
        assert grid.running["node-1"].wait(timeout=60) != 0
        print("the earlier program is refused:", grid.log("node-1").splitlines()[-1])
