"""Updates a grid under load, rolls it back, updates it again and raises its format version.

No call of a stock gRPC client may fail, and every message must take effect once.
"""

import json
import time

import pytest

from support import forms, programs
from support.grid import Grid
from support.updates import ALL, INDEX, UPGRADE, restart, roll, traffic
from support.waiting import wait_until

# Three releases, and the last commit with format version 10.
COMMITS = ["7b29d74", "141487df", "c0c67ee7", "9ed9041c"]
# The first rule must keep the caller an administrator.
FIRST_RULE = ["rule", "add", "cert:admin", "admin", "--reason=test"]
# Needs format version 14.
CANCEL = ["region", "cancel", "1", "--reason=test"]
# Needs format version 13.
ACCEPT_LOSS = ["region", "recover", "--accept-loss", "--dry-run"]
# Needs format version 12.
SUBJECT_RULE = ["rule", "add", "token:*", "call", "bank.v1.Account/{subject}", "--reason=test"]
# Needs format version 10.
COMPACT = ["topic", "create", "totals", "--compact", "--reason=test"]
# Needs format version 9.
SPLIT = ["region", "split", "1", "--reason=test"]
# Needs format version 8.
PAUSE = ["agent", "pause", "counter.v1.Counter/paused", "--reason=test"]
CREATE_TOPIC = ["topic", "create", "events", "--reason=test"]
# A tombstone's retention, and the time until its leader would notice.
EXPIRY_SECONDS = 3


def upgrade_over_a_tombstone(grid):
    """Only format version 15 removes an expired tombstone."""
    hasty = ["--compact-after=1s", "--compact-within=1s", "--retain-tombstones=1s"]
    grid.output("topic", "create", "table", "--partitions=1", "--compact", *hasty, "--reason=test")
    for record in [["--key=gone", "x"], ["--tombstone", "gone"], ["--key=last", "x"]]:
        grid.output("topic", "publish", "table", *record)
    grid.lines("topic", "read", "table", until=lambda records: len(records) < 3)
    time.sleep(EXPIRY_SECONDS)
    assert [record["key"] for record in grid.lines("topic", "read", "table")] == ["gone", "last"]
    print(grid.output(*UPGRADE), end="")
    grid.lines("topic", "read", "table", until=lambda records: len(records) == 1)


def change_versions(grid, earlier, current, same_format):
    for binary in [current, earlier, current]:
        roll(grid, binary)
    if same_format:
        grid.wait_for_newest_format()
        return
    wait_until("an upgrade is offered", lambda: "afdg cluster upgrade" in grid.execute("status").stdout)
    grid.output("backup", "create", grid.folder / "backups")
    if grid.status()["format_version"] < 14:
        grid.fails(*CANCEL, saying="cluster upgrade")
    print(grid.output(*UPGRADE), end="")
    wait_until("cancelling is known", lambda: "nothing to" in " ".join(grid.execute(*CANCEL).stderr.split()))
    wait_until(
        "the repair is known", lambda: "no loss" in " ".join(grid.execute(*ACCEPT_LOSS).stderr.split())
    )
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
    [pytest.param(None, id="imitated"), *(pytest.param(commit, marks=forms.LONG) for commit in COMMITS)],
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


def test_an_expired_tombstone_stays_until_the_upgrade(afdg, scratch):
    with Grid(programs.imitate_earlier(afdg, scratch, 14), ALL) as grid:
        grid.afdg = afdg
        roll(grid, afdg)
        wait_until("an upgrade is offered", lambda: "afdg cluster upgrade" in grid.execute("status").stdout)
        upgrade_over_a_tombstone(grid)
