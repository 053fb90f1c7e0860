"""The data folders of the first release are refused unchanged, and `afdg migrate` converts them whole.

`first_data.py` has written them.
"""

import contextlib
import fcntl
import itertools
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from compatibility.first_grid import (
    AGENTS,
    DEV,
    DUE_MINUTES,
    NODES,
    PURCHASES,
    STORING,
    balance,
    create_first_grid,
    deposit_unordered,
    start_cluster,
    start_dev,
)
from compatibility.grid import FORMAT_VERSION_MIN, REASON, TIMEOUT, ask, tell
from compatibility.programs import Programs, execute, output
from support.release import FIRST, RELEASES, Release, read_files
from support.waiting import wait_until


@pytest.fixture
def programs(afdg, tmp_path):
    programs = Programs(afdg, afdg, tmp_path)
    programs.set_clock(minutes=60)
    return programs


@pytest.fixture
def grid(programs):
    with contextlib.closing(create_first_grid(programs.afdg)) as grid:
        Release(RELEASES / FIRST).data.unpack(grid.folder)
        yield grid


@pytest.fixture
def crashes(afdg, tmp_path):
    """A function that kills a migration before its nth rename. Returns `False` if there was none."""
    library = tmp_path / "crash.so"
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("crash.c"), "-ldl"], check=True
    )

    def migrate(folder, rename):
        done = execute(afdg, "migrate", folder, LD_PRELOAD=str(library), CRASH_AT_RENAME=str(rename))
        assert done.returncode in [0, -signal.SIGKILL], done.stderr
        return done.returncode != 0

    return migrate


def content(folder):
    return sorted(folder.rglob("*")), read_files(folder)


def check_refused(command, folder, text):
    before = content(folder)
    done = execute(*command)
    assert done.returncode != 0 and text in done.stderr, done
    assert content(folder) == before


def check_server_refuses(grid, server):
    folder = grid.folder / server
    command = ["env", f"--chdir={grid.folder}", *grid.commands[server]]
    check_refused(command, folder, "afdg migrate ")


def test_a_refused_folder_is_unchanged(afdg, grid):
    dev = grid.folder / DEV
    check_refused([afdg, "dev", "--data", dev, "--listen=127.0.0.1:0"], dev, f"afdg migrate {dev}\n")
    for server in STORING:
        check_server_refuses(grid, server)

    check_refused([afdg, "migrate", grid.folder], grid.folder, "is not a data folder")
    # A server holds this lock.
    held = os.open(dev / "node-1", os.O_RDONLY)
    fcntl.flock(held, fcntl.LOCK_EX)
    check_refused([afdg, "migrate", dev], dev, "node-1 is in use")
    os.close(held)

    # The folders of the catalog servers are converted first, and must stay as they are too.
    [log] = dev.glob("node-1/wal/*.log")
    damaged = bytearray(log.read_bytes())
    damaged[500] ^= 1
    log.write_bytes(damaged)
    check_refused([afdg, "migrate", dev], dev, "node-1 can't be converted, and is unchanged")


def test_a_migration_continues_after_a_crash_at_any_step(afdg, grid, crashes):
    folder, pristine = grid.folder / NODES[0], grid.folder / "pristine"
    shutil.copytree(folder, pristine)
    original, refusals = read_files(pristine), 0
    for rename in itertools.count(1):
        if not crashes(folder, rename):
            break
        check_server_refuses(grid, NODES[0])
        if b"migrating" in (folder / "IDENTITY").read_bytes():
            refusals += 1
        else:
            assert original.items() <= read_files(folder).items()
        assert "Migrated" in output(afdg, "migrate", folder)
        assert sorted(path.name for path in folder.iterdir()) == [
            "IDENTITY",
            "format-0",
            "node.json",
            "rows",
            "wal",
        ]
        assert read_files(folder / "format-0") == original
        shutil.rmtree(folder)
        shutil.copytree(pristine, folder)
    # The log and the rows move out and in, the original gets its name, and the identity returns.
    assert refusals == 6


def test_a_development_grid_is_migrated_whole(afdg, grid, programs):
    dev = grid.folder / DEV
    # A grid of which only some servers are migrated does not start either.
    output(afdg, "migrate", dev / "catalog-1")
    check_refused([afdg, "dev", "--data", dev, "--listen=127.0.0.1:0"], dev, f"afdg migrate {dev}\n")
    assert "Migrated" in output(afdg, "migrate", dev)

    start_dev(grid)
    wait_for_raise(grid)
    check_refused([afdg, "migrate", dev], dev / "catalog-1/format-0", "is in use")
    check_finished(grid)
    check_dead_letter(grid)
    grid.kill(DEV)

    before = content(dev)
    assert "current format already" in output(afdg, "migrate", dev)
    assert content(dev) == before
    programs.set_clock(minutes=DUE_MINUTES + 30)
    start_dev(grid)
    wait_until("the delayed send arrives", lambda: balance(grid, "late") == 30)


def test_a_cluster_is_migrated_whole(afdg, grid, programs, crashes):
    agents = json.loads((grid.folder / AGENTS).read_text())
    for server in STORING:
        # Each attempt gets further than the one before.
        assert any(not crashes(grid.folder / server, rename) for rename in range(3, 30, 3))
    start_cluster(grid)
    wait_for_raise(grid)
    check_unfinished(grid, agents)

    # One replica of each region has read its data from converted rows, and the others from converted entries.
    regions = ask(grid, "region", "list")[0]
    for position in range(3):
        for region in regions:
            lead(grid, region["id"], region["replicas"][position])
        check_finished(grid)
        schedules = ask(grid, "schedule", "list", "--agent", f"bank.v1.Account/{agents['saver']}")
        assert sorted((one["name"], one["sent"]) for one in schedules) == [("later", 0), ("started", 1)]
        assert [balance(grid, agents[name]) for name in ["saver", "payer", "payee"]] == [1, 60, 40]
    check_dead_letter(grid)
    wait_until("a topic is created", lambda: grid.run("topic", "create", "events", REASON))

    grid.kill(*grid.running)
    programs.set_clock(minutes=DUE_MINUTES + 30)
    start_cluster(grid)
    wait_until("the delayed send arrives", lambda: balance(grid, "late") == 30)
    wait_until("the schedule fires", lambda: balance(grid, agents["saver"]) == 11)
    # A server that can't read its rows would set them aside, and fetch them from the others.
    assert not list(grid.folder.glob("*/*damaged*"))
    assert [line for server in STORING for line in grid.log(server).splitlines() if " ERROR " in line] == []


def wait_for_raise(grid):
    """A migrated cluster has the format of a new one, and so may pass the floor by itself."""
    wait_until("the format is raised", lambda: grid.status().get("format_version", 0) >= FORMAT_VERSION_MIN)


def lead(grid, region, node):
    def leads():
        grid.run("region", "transfer-leader", str(region), f"id:{node}", REASON)
        return (region, node) in [(one["id"], one["leader"]) for one in ask(grid, "region", "list")[0]]

    wait_until(f"node {node} leads region {region}", leads)


def check_finished(grid):
    """Checks what `first_data.write_finished` has written, and changes none of it."""

    def refusal(*arguments):
        return json.loads(grid.execute("call", account, *arguments, TIMEOUT, "-ojson").stderr)["reason"]

    account = "bank.v1.Account/alice"
    assert tell(grid, "call", account, "Deposit", "--idempotency-key=deposit", cents=500) == {"cents": "500"}
    assert refusal("Deposit", '{"cents":1}', "--idempotency-key=deposit") == "ID_REUSED"
    # The balance would suffice by now.
    assert refusal("Withdraw", '{"cents":600}', "--idempotency-key=short") == "BALANCE_SHORT"
    assert deposit_unordered(grid) == b"\x08\x09"
    assert [balance(grid, key) for key in ["alice", "unordered", "late"]] == [700, 9, 0]

    purchases = tell(grid, "call", "shop.v1.Customer/alice", "ListPurchases", page_size=100)["purchases"]
    assert sorted(int(purchase["amountCents"]) for purchase in purchases) == list(range(1, PURCHASES + 1))
    [letter] = ask(grid, "dead-letter", "list")
    assert (letter["reason"], letter["attempts"]) == ("BALANCE_SHORT", 16)

    limits = ask(grid, "type", "describe", "bank.v1.Account")[0]["limits"]
    assert ("mailbox_messages_max", 77) in [(limit["name"], limit["value"]) for limit in limits]
    assert "first" in [record["reason"] for record in ask(grid, "audit", "list", "--limit=1000")[0]]


def check_dead_letter(grid):
    tell(grid, "call", "bank.v1.Account/dead", "Deposit", cents=7)
    grid.output("dead-letter", "retry", "--all", REASON)
    wait_until("the dead letter takes effect", lambda: balance(grid, "dead") == 2)


def check_unfinished(grid, agents):
    """The recorded turn and the send in the outbox end without a client."""

    def confirmations():
        return tell(grid, "call", f"order.v1.Inbox/{agents['inbox']}", "ListConfirmations")["confirmations"]

    wait_until("the transfer arrives", lambda: balance(grid, agents["payee"]) == 40)
    transfer = {"to": agents["payee"], "cents": 40}
    payer = f"bank.v1.Account/{agents['payer']}"
    reply = tell(grid, "call", payer, "Transfer", "--idempotency-key=transfer", **transfer)
    assert reply == {"fromCents": "60", "toCents": "40"}
    wait_until("the confirmation arrives", confirmations)
    assert [(one["order"], one["totalCents"]) for one in confirmations()] == [(agents["order"], "20")]
