"""Backs up a bank under load to a real S3 server, and restores it into a cluster of another size.

Also checks damaged backups, the export and import of agents, and `afdg type check`.
"""

import base64
import concurrent.futures
import datetime
import json
import secrets
import subprocess
import threading

import pytest
from connect_cases.stores import Bucket
from connect_cases.supervisor import Supervisor

from support import tools
from support.grid import REASON, SERVERS, Grid
from support.waiting import wait_until
from support.wire import field

BUCKET = "s3://backups/grid"
SECOND = BUCKET + "2 ü#?%20+"
ACCOUNTS, CENTS = 2_000, 1_000_000
CLIENTS = 8
# An agent with several messages' worth of items, a schedule, and values that are easily damaged.
LARGE = {
    "agent": "counter.v1.Fanout/large",
    "entities": {
        "list": [f"{number} {secrets.token_hex(500)}" for number in range(6_000)],
        "odd": [2**64 - 1, -(2**63), 0.1, None, {"z": "ü", "a": []}, {"$msgpack": "xAIA/w=="}],
    },
    "schedules": {
        "daily": {
            "when": {"timing": {"Every": {"period_ms": 86_400_000}}, "start_ms": 1, "until_ms": None},
            "missed": "Once",
            "to": "counter.v1.Counter/one",
            "method": "Get",
            "request": base64.b64encode(field(1, b"one")).decode(),
        }
    },
}


def backup(grid, *arguments, code=0):
    """Runs a subcommand of `afdg backup` that needs no grid, and returns its result or its error."""
    done = subprocess.run([grid.afdg, "backup", *arguments, "-ojson"], capture_output=True, text=True)
    assert done.returncode == code, done
    return json.loads(done.stdout or done.stderr)


def refused(grid, text, *arguments):
    done = grid.execute(*arguments)
    assert done.returncode != 0 and text in done.stdout + done.stderr, done


def lines(grid, agents):
    file = grid.folder / "agents.jsonl"
    file.write_text("".join(json.dumps(agent) + "\n" for agent in agents))
    return file


def export(grid, *arguments):
    return [json.loads(line) for line in grid.output("agent", "export", *arguments).splitlines()]


def account(key, balance=CENTS):
    return {"agent": f"bank.v1.Account/{key}", "entities": {"balance": [balance]}}


def transfer(channel, client, number):
    request = field(1, b"%d" % client) + field(2, b"%d" % (CLIENTS + number % 50)) + b"\x18\x01"
    key = [("afdg-idempotency-key", str(number))]
    return channel.unary_unary("/bank.v1.Account/Transfer")(request, metadata=key, timeout=20)


def fill(grid):
    grid.wait_for_newest_format()
    refused(grid, "line 2", "agent", "import", lines(grid, [account(0), {"agent": 1}]), REASON)
    grid.output("agent", "import", lines(grid, [LARGE, *map(account, range(ACCOUNTS))]), REASON)
    refused(grid, "--replace", "agent", "import", lines(grid, [account(0, 5)]), REASON)
    grid.output("agent", "import", lines(grid, [LARGE]), "--replace", REASON)
    assert export(grid, LARGE["agent"]) == [LARGE]
    grid.output("topic", "create", "events", REASON)
    grid.output("topic", "publish", "events", "saved")
    grid.output("cluster", "set", "moves_max=7", REASON)
    grid.output("type", "limit", "bank.v1.Account", "turn_ms_max=5000", REASON)
    grid.output("rule", "add", "cert:admin", "admin", REASON)
    grid.output("rule", "add", "token:someone", "observe", REASON)


def back_up_under_load(grid, channel):
    stop = threading.Event()

    def run_client(client):
        number = 0
        while not stop.is_set():
            transfer(channel, client, number := number + 1)

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as threads:
        clients = [threads.submit(run_client, client) for client in range(CLIENTS)]
        try:
            # The second location's name begins with that of the first.
            created = [
                grid.output("backup", "create", location, "-ojson") for location in [SECOND, BUCKET, BUCKET]
            ]
        finally:
            stop.set()
        for client in clients:
            client.result()
    last = json.loads(created[-1])
    print(last)
    assert last["added_bytes"] < last["bytes"] / 2
    assert len(backup(grid, "prune", BUCKET, "--keep=1")["deleted"]) == 1
    assert backup(grid, "list", BUCKET) == [last]
    backup(grid, "verify", SECOND)


def check_damage(old, new):
    folder = old.folder / "backups"
    old.output("backup", "create", folder)
    file = max(folder.glob("rows/*/*"))
    file.write_bytes(file.read_bytes()[:-1])
    assert file.name in backup(old, "verify", folder, code=1)[0]["damage"]
    refused(new, "damaged", "restore", folder, REASON)
    other = old.folder / "other.key"
    other.write_text(secrets.token_hex(32))
    assert "another key" in backup(old, "prune", BUCKET, "--keep=1", "--key-file", other, code=2)["message"]


def number_field(number, value):
    """Encodes a protobuf field with an integer below 2**63."""
    return bytes([number << 3, *(value >> shift & 0x7F | 0x80 for shift in range(0, 63, 7)), 0])


def interrupt_restore(old, grid):
    """Does only the first step of a restore, which also defines the topics."""
    with old.connect() as channel:
        topics = channel.unary_unary("/afdg.admin.v1.Topics/ListTopics")(b"", timeout=20)
    topics += number_field(2, json.loads(old.output("topic", "list", "-ojson"))[0]["id"])
    newest = backup(grid, "list", BUCKET)[-1]
    time_ms = int(datetime.datetime.fromisoformat(newest["time"]).timestamp() * 1_000)
    request = field(1, newest["id"].encode()) + number_field(2, time_ms)
    request += field(5, b"test") + field(6, b"test") + field(7, topics)
    with grid.connect() as channel:
        channel.unary_unary("/afdg.admin.v1.Backups/BeginRestore")(request, timeout=20)
    wait_until(
        "the status shows the restore",
        lambda: "the restore of a backup is not finished" in " ".join(grid.execute("status").stdout.split()),
    )


def check_restore(old, new, reply):
    refused(old, "has data", "restore", BUCKET, REASON)
    print(new.output("restore", BUCKET, REASON), end="")
    with new.connect() as channel:
        assert transfer(channel, 0, 0) == reply
        # These wait for the interrupted transfers.
        for client in range(CLIENTS):
            transfer(channel, client, -1)
    balances = [agent["entities"]["balance"][0] for agent in export(new, "--type=bank.v1.Account")]
    assert (len(balances), sum(balances)) == (ACCOUNTS, ACCOUNTS * CENTS)
    assert export(new, LARGE["agent"]) == export(new, LARGE["agent"], "--location", BUCKET) == [LARGE]
    assert "saved" in new.output("topic", "read", "events")
    for command in [["cluster", "settings"], ["rule", "list"], ["topic", "list"]]:
        assert new.output(*command) == old.output(*command)
    assert "turn_ms_max = 5000" in new.output("audit", "list", "-ojson")


def check_types(grid):
    # The region nodes of the chaos test have accounts, but no orders.
    check = ["type", "check", "--program", grid.afdg.with_name("afdg-stress")]
    assert "1,000" in grid.output(*check, "bank.v1.Account")
    refused(grid, "the program lacks this type", *check)
    unreadable = ["agent", "import", lines(grid, [account(0, "much")]), "--replace", REASON]
    refused(grid, "line 1", *unreadable)
    grid.output(*unreadable, "--unchecked")
    refused(grid, "'balance' of agent '0' can't be read", *check, "bank.v1.Account", f"--sample={ACCOUNTS}")


@pytest.fixture
def bucket(scratch, monkeypatch):
    """Runs SeaweedFS with the bucket `backups`, and sets the variables with which `afdg` reaches it."""
    with Supervisor(scratch) as supervisor:
        for name, value in Bucket(supervisor, tools.weed(), "backups").variables.items():
            monkeypatch.setenv(name, value)
        yield


@pytest.mark.usefixtures("bucket")
def test_a_backup_in_s3_is_restored(afdg, scratch, monkeypatch):
    key_file = scratch / "backup.key"
    key_file.write_text(secrets.token_hex(32) + "\r\n", "utf-16")
    monkeypatch.setenv("AFDG_BACKUP_KEY_FILE", str(key_file))
    with Grid(afdg) as old, old.connect() as channel:
        fill(old)
        reply = transfer(channel, 0, 0)
        back_up_under_load(old, channel)
        with Grid(afdg, [*SERVERS, "node-4"], regions=11) as new:
            check_damage(old, new)
            interrupt_restore(old, new)
            check_restore(old, new, reply)
            check_types(new)
