"""The data folders of a release open whole, and everything that `contents.py` has written still works."""

import contextlib
import json
import shutil

import pytest

from compatibility import contents
from compatibility.data_folders import IN_LOG, IN_SLED
from compatibility.grid import (
    REASON,
    STORING,
    TIMEOUT,
    ask,
    create_grid,
    restart,
    tell,
    upgrade,
    wait_for_floor,
)
from compatibility.programs import Programs, execute, output
from support.grid import NODES, SERVERS
from support.health import is_ready
from support.release import FIRST, RELEASES, Release

LABELS = [IN_SLED, IN_LOG]
FORMAT_7, FORMAT_12 = BELOW_FLOOR = ["7b29d74", "141487df"]
NAMES = sorted(folder.name for folder in RELEASES.iterdir() if folder.name != FIRST)
# Bound for the changes of the catalog between a start and the raise.
STEPS_MAX = 20


@pytest.fixture
def programs(afdg, tmp_path):
    programs = Programs(afdg, afdg.with_name("afdg-stress"), tmp_path)
    # The dead letter's handler now succeeds. No timer is due yet.
    programs.set_clock(minutes=contents.REFUSED_MINUTES + 1)
    return programs


@pytest.fixture
def grid(programs, name):
    """A grid with the data of the release `name`, whose servers have not started."""
    with contextlib.closing(create_grid(programs)) as grid:
        Release(RELEASES / name).data.unpack(grid.folder)
        yield grid


@pytest.mark.parametrize("name", NAMES)
def test_the_released_data_opens_whole(programs, grid, name):
    grid.start_and_wait(*SERVERS)
    wait_for_floor(grid)
    check_cluster(grid)
    for label in LABELS:
        for check in BEFORE_TIMERS:
            check(grid, label)
        if name not in BELOW_FLOOR:
            check_format_20(grid, label)

    upgrade(grid)
    # The servers now read what both programs have written.
    restart(grid, programs, contents.DUE_MINUTES + 30)
    for label in LABELS:
        check_timers_fire(grid, label)
    check_undamaged(grid)


@pytest.mark.parametrize("name", [FORMAT_7])
def test_the_format_is_raised_although_all_servers_are_killed_again_and_again(grid):
    """Each start ends one step of the catalog later. The last one ends right after the raise."""
    # The first start lacks a node, so that at least one ends before the raise.
    assert not run_and_kill(grid, [server for server in SERVERS if server != NODES[-1]], steps=1)
    assert any(run_and_kill(grid, SERVERS, steps) for steps in range(1, STEPS_MAX))
    grid.start_and_wait(*SERVERS)
    wait_for_floor(grid)
    check_sample(grid)
    check_undamaged(grid)


def run_and_kill(grid, servers, steps):
    """Kills the servers after that many changes of the catalog, or at the raise. Returns `True` after it."""

    def count_steps():
        return grid.log("catalog").count("the catalog has changed its state")

    def is_raised():
        # A kill can fall between the raise and its log line. Below the floor, no extension is ready.
        return "FormatRaised" in grid.log("catalog") or is_ready(grid, "extension")

    (grid.folder / "catalog.log").touch()
    wanted = count_steps() + steps
    grid.start(*servers)
    grid.wait("the catalog goes on", lambda: count_steps() >= wanted or is_raised(), pause_seconds=0.01)
    was_raised = is_raised()
    grid.kill(*servers)
    return was_raised


@pytest.mark.parametrize("name", [FORMAT_12])
def test_the_format_is_raised_without_a_dead_node(grid):
    *live, dead = NODES
    grid.configure("catalog", dead_after_ms=5_000)
    grid.start("catalog", *live, "extension")
    wait_for_floor(grid)
    states = {node["name"]: node["state"] for node in grid.answer("node", "list")}
    assert states == dict.fromkeys(live, "live") | {dead: "dead"}
    grid.repeat("agent", "list")
    check_sample(grid)


@pytest.mark.parametrize("name", [FORMAT_12])
def test_a_catalog_that_is_rebuilt_from_an_old_copy_raises_the_format(grid):
    shutil.rmtree(grid.folder / "catalog")
    addresses = [grid.listen[node] for node in NODES]
    grid.configure("catalog", rebuild={"nodes": addresses, "admin": "cert:admin", "keep_rules": True})
    grid.start_and_wait(*SERVERS)
    wait_for_floor(grid)
    check_sample(grid)
    check_rule(grid, IN_SLED)
    upgrade(grid)
    check_undamaged(grid)


def check_sample(grid):
    for label in LABELS:
        for check in [check_entities, check_promises, check_topic]:
            check(grid, label)


def check_undamaged(grid):
    # A server that can't read its rows would set them aside, and fetch them from the others.
    assert not list(grid.folder.glob("*/*damaged*"))
    errors = [line for server in STORING for line in grid.log(server).splitlines() if " ERROR " in line]
    assert [line for line in errors if "-stuck " not in line] == []


def balance(grid, key):
    return int(tell(grid, "call", f"bank.v1.Account/{key}", "GetBalance")["cents"])


def marks(grid, key):
    return tell(grid, "call", f"relay.v1.Relay/{key}", "Read")["marks"]


def rings(grid, key):
    rung = tell(grid, "call", f"alarm.v1.Alarm/{key}", "Read")["rings"]
    return sorted((ring["name"], ring["mark"]) for ring in rung)


def refusal(grid, *arguments):
    return json.loads(grid.execute(*arguments, TIMEOUT, "-ojson").stderr)["reason"]


def check_cluster(grid):
    settings = {setting["name"]: setting["value"] for setting in ask(grid, "cluster", "settings")[0]}
    assert settings["router_ids_kept_s"] == contents.ROUTER_IDS_KEPT_S
    assert set(LABELS) <= {record["reason"] for record in ask(grid, "audit", "list", "--limit=1000")[0]}
    # The log changes two agents that are in sled.
    assert (balance(grid, "shared"), balance(grid, "deleted")) == (2, 0)


def check_entities(grid, label):
    assert balance(grid, label) == 700
    relay = f"relay.v1.Relay/{label}-list"
    stored = tell(grid, "call", relay, "Read")
    assert stored["marks"] == contents.MARKS
    assert tell(grid, "call", relay, "Keep", mark="new")["marks"] == str(len(contents.MARKS) + 1)
    assert marks(grid, f"{label}-list") == [*contents.MARKS, "new"]
    # The reply to a message whose id the router has made.
    assert ask(grid, "attach", relay, "Keep", stored["messageIds"][0], TIMEOUT)[0]["marks"] == "1"


def check_recorded_replies(grid, label):
    account = f"bank.v1.Account/{label}"
    assert tell(grid, "call", account, "Deposit", "--idempotency-key=deposit", cents=500) == {"cents": "500"}
    assert (
        refusal(grid, "call", account, "Deposit", '{"cents":1}', "--idempotency-key=deposit") == "ID_REUSED"
    )
    # The balance would suffice by now.
    short = ["call", account, "Withdraw", '{"cents":600}', "--idempotency-key=short"]
    assert refusal(grid, *short) == "BALANCE_SHORT"
    assert balance(grid, label) == 700


def check_timers_wait(grid, label):
    assert (balance(grid, f"{label}-late"), marks(grid, f"{label}-late"), rings(grid, label)) == (0, [], [])
    schedules = ask(grid, "schedule", "list", "--agent", f"alarm.v1.Alarm/{label}")
    assert sorted(schedule["name"] for schedule in schedules) == ["calendar", "period"]


def check_dead_letter(grid, label):
    [letter] = ask(grid, "dead-letter", "list", "--agent", f"relay.v1.Relay/{label}-dead")
    assert (letter["reason"], letter["attempts"]) == ("NOT_NOW", 5)
    grid.output("dead-letter", "retry", letter["name"], REASON)
    grid.wait("the dead letter takes effect", lambda: marks(grid, f"{label}-dead") == ["revived"])


def check_stuck_turn(grid, label):
    agent = f"relay.v1.Relay/{label}-stuck"
    # A new leader runs the turn again.
    grid.wait("the turn is stuck", lambda: ask(grid, "stuck-turn", "list", "--agent", agent))
    grid.wait("the turn is abandoned", lambda: grid.run("stuck-turn", "abandon", "--agent", agent, REASON))
    assert tell(grid, "call", agent, "Keep")["marks"] == "1"
    assert marks(grid, f"{label}-called") == ["called"]


def check_promises(grid, label):
    """The first message is suspended. The second holds its agent, and its turn runs again."""

    def promises(name):
        return ask(grid, "agent", "describe", f"checkout.v1.{name}")[0]["promises"]

    grid.wait("the turn waits again", lambda: promises(f"Holding/{label}"))
    for name in [f"Releasing/{label}", f"Holding/{label}"]:
        [promise] = promises(name)
        grid.output("complete", promise["id"], '"paid"', TIMEOUT)
        check_purchase(grid, name, "paid")
        # A receipt counts the order's charges since the node's start. So the recorded one has not run again.
        assert tell(grid, "call", f"checkout.v1.{name}", "Buy", order=name)["receipt"] == "1"


def check_purchase(grid, name, verdict):
    agent = f"checkout.v1.{name}"
    [note] = ask(grid, "attach", agent, "Buy", "--idempotency-key=buy", TIMEOUT)
    assert note == {"order": name, "position": "0", "receipt": "1", "verdict": verdict}
    assert len(tell(grid, "call", agent, "Read")["notes"]) == 2
    # The purchase has added to its counter twice before the wait and twice after it.
    counter = f"counter.v1.Counter/{name}"
    grid.wait("the counter is complete", lambda: int(tell(grid, "call", counter, "Get")["value"]) >= 4)
    assert tell(grid, "call", counter, "Get") == {"value": "4"}


def check_topic(grid, label):
    topic = ask(grid, "topic", "describe", label)[0]["topic"]
    assert (topic["partitions"], topic["retain_ms"], topic["bytes_max"]) == (2, 3 * 86_400_000, 1 << 30)
    assert ask(grid, "topic", "publish", label, "--partition=0", "new")[0]["offset"] == len(contents.RECORDS)
    *old, new = ask(grid, "topic", "read", label, "--partition=0", "--from=beginning")
    headers = [{"name": "of", "value": label}]
    assert [(record["key"], record["value"], record["headers"]) for record in old] == [
        ("key", value, headers) for value in contents.RECORDS
    ]
    assert new["value"] == "new"

    # The producer repeats its last batch, and then continues.
    assert [contents.produce(grid, label, sequence) for sequence in [1, 2]] == [1, 2]
    produced = ask(grid, "topic", "read", label, "--partition=1", "--from=beginning")
    assert [record["value"] for record in produced] == [f"produced {number}" for number in range(3)]


def check_groups(grid, label):
    def read(group):
        return ask(grid, "topic", "read", label, "--partition=0", "--group", group, "--max=1")

    paused = f"{label}-paused"
    assert ask(grid, "group", "describe", paused)[0]["state"] == "paused"
    grid.output("group", "resume", paused, REASON)
    assert [record["value"] for group in [label, paused] for record in read(group)] == ["third", "third"]


def check_rule(grid, label):
    certificates = grid.folder / "certificates"
    output(grid.afdg, "tls", "client", certificates, label)
    identity = ["--endpoint", grid.listen["extension"], "--tls", certificates / "clients" / label]

    def call(key, method):
        return execute(grid.afdg, "call", f"bank.v1.Account/{key}", method, TIMEOUT, *identity)

    assert "700" in call(label, "GetBalance").stdout
    assert "ACCESS_DENIED" in call(label, "Deposit").stderr
    assert "ACCESS_DENIED" in call("shared", "GetBalance").stderr


BEFORE_TIMERS = [
    check_entities,
    check_recorded_replies,
    check_timers_wait,
    check_dead_letter,
    check_stuck_turn,
    check_promises,
    check_topic,
    check_groups,
    check_rule,
]


def check_format_20(grid, label):
    payer, payees = f"bank.v1.Account/{label}-payer", contents.payees(label)
    # The first transfer has a recorded reply.
    for key in [payees[0], "new"]:
        tell(grid, "call", payer, "TransferAtomically", f"--idempotency-key={key}", to=payees[0], cents=1)
    assert [balance(grid, payee) for payee in payees] == [2, *9 * [1]]
    assert tell(grid, "call", payer, "GetTotal", others=payees) == {"cents": "100"}

    [limit] = ask(grid, "limit", "describe", label)
    assert (limit["at_once"], limit["per_minute"]) == (3, 70)
    records = ask(grid, "topic", "read", f"{label}-compacted", "--from=beginning")
    assert {record["key"]: record["value"] for record in records} == {"a": "new", "b": "only"}
    assert ask(grid, "topic", "describe", f"{label}-compacted")[0]["topic"]["cleanup"] == "compact"


def check_timers_fire(grid, label):
    late = f"{label}-late"
    grid.wait("the client's delayed send arrives", lambda: balance(grid, late) == 30)
    grid.wait("the agent's delayed send arrives", lambda: marks(grid, late) == ["late"])
    # The send still has the identity of the client that has caused it.
    assert tell(grid, "call", f"relay.v1.Relay/{late}", "Read")["origins"] == ["cert:admin/"]
    grid.wait("the schedules fire", lambda: rings(grid, label) == [("calendar", "2"), ("period", "1")])
    check_purchase(grid, f"Releasing/{late}", "PROMISE_TIMED_OUT")
