"""Writes the data folders of the first release with its own program, for `test_migration.py`.

    tests/e2e/run --python -m compatibility.first_data --earlier 596bf1a

All processes are killed. In the cluster, one replica of each region has its data in checkpoints, and
the others only in their logs. One replica lags. One region has lost its majority, so that a send and a
turn wait for it.
"""

import argparse
import contextlib
import itertools
import json
import struct
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

from compatibility.first_grid import (
    AGENTS,
    DEV,
    DUE_MINUTES,
    PURCHASES,
    STORING,
    balance,
    create_first_grid,
    deposit_unordered,
    start_cluster,
    start_dev,
)
from compatibility.grid import ask, tell
from compatibility.programs import WRITTEN_S, Programs
from support.grid import Grid
from support.programs import binary_of
from support.release import FIRST, RELEASES, Release, read_files
from support.waiting import wait_until
from support.wire import field

# No other test listens on this host, so later servers reach nobody at the stored addresses.
HOST = "127.0.77.1"
DUE_MS = DUE_MINUTES * 60_000


def patiently(execute: Callable[..., Any]) -> Callable[..., Any]:
    """Repeats a command while a leader that checkpoints every change is overloaded."""

    def repeat(*arguments: str) -> Any:
        while "OVERLOADED" in (done := execute(*arguments)).stderr:
            time.sleep(0.1)
        return done

    return repeat


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--earlier", required=True, type=binary_of, help="a commit, or a binary")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        programs = Programs(arguments.earlier, arguments.earlier, Path(folder))
        grid = create_first_grid(programs.afdg, HOST)
        with contextlib.closing(grid), mock.patch.object(grid, "execute", patiently(grid.execute)):
            start_dev(grid)
            write_finished(grid, programs)
            grid.kill(DEV)
            programs.set_clock(minutes=0)
            write_cluster(grid, programs)
            files = read_files(grid.folder, [AGENTS, *(f"{name}/**/*" for name in [DEV, *STORING])])
    Release(RELEASES / FIRST).data.write(files)


def write_finished(grid: Grid, programs: Programs) -> None:
    """Writes the data that needs no failure of a node."""
    deposit_unordered(grid)
    account = "bank.v1.Account/alice"
    tell(grid, "call", account, "Deposit", "--idempotency-key=deposit", cents=500)
    refused = grid.execute("call", account, "Withdraw", '{"cents":600}', "--idempotency-key=short")
    assert "BALANCE_SHORT" in refused.stderr, refused
    tell(grid, "call", account, "Deposit", cents=200)
    for cents in range(1, PURCHASES + 1):
        tell(grid, "call", "shop.v1.Customer/alice", "RecordPurchase", date="20260101", amount_cents=cents)
    tell(grid, "send", "bank.v1.Account/late", "Deposit", f"--delay={DUE_MINUTES}m", cents=30)
    tell(grid, "send", "bank.v1.Account/dead", "Withdraw", cents=5)

    def is_dead() -> bool:
        # The attempts would take six minutes.
        skip_time(programs, seconds=15)
        return bool(ask(grid, "dead-letter", "list"))

    wait_until("the send is a dead letter", is_dead)
    grid.output("type", "limit", "bank.v1.Account", "mailbox_messages_max=77", "--reason=first")


def skip_time(programs: Programs, seconds: int) -> None:
    """Changes the file of the clock in place, because running programs have mapped it."""
    with (programs.folder / "clock").open("r+b") as control:
        [shift_ns] = struct.unpack("q", control.read(8))
        control.seek(0)
        control.write(struct.pack("q", shift_ns + seconds * 10**9))


def write_cluster(grid: Grid, programs: Programs) -> None:
    start_cluster(grid)
    names = {node["id"]: node["name"] for node in ask(grid, "node", "list")[0]}
    first, second = ask(grid, "region", "list")[0]
    up, down = ({names[node] for node in region["replicas"]} for region in [first, second])
    [only_up], [only_down], lagging = up - down, down - up, min(up & down)

    def key_in(region: dict[str, int], agent_type: str, name: str) -> str:
        keys = (f"{name}-{number}" for number in itertools.count())
        return next(
            key
            for key in keys
            if ask(grid, "agent", "describe", f"{agent_type}/{key}")[0]["region"] == region["id"]
        )

    agents = {name: key_in(first, "bank.v1.Account", name) for name in ["payer", "saver"]}
    agents |= {
        name.lower(): key_in(first, f"order.v1.{name}", "up") for name in ["Order", "Product", "Account"]
    }
    agents |= {
        "payee": key_in(second, "bank.v1.Account", "payee"),
        "inbox": key_in(second, "order.v1.Inbox", "down"),
    }
    (grid.folder / AGENTS).write_text(json.dumps(agents))

    grid.kill(*grid.running)
    add_schedules([grid.folder / node for node in up], first["id"], agents["saver"])
    for node in [only_up, only_down]:
        grid.configure(node, checkpoints={"region_dirty_bytes": 1})
    start_cluster(grid)
    wait_until("a schedule has fired", lambda: balance(grid, agents["saver"]) == 1)
    write_finished(grid, programs)
    tell(grid, "call", f"bank.v1.Account/{agents['payer']}", "Deposit", cents=100)
    wait_for_checkpoint(grid, only_down)

    grid.kill(only_down, lagging)
    write_unfinished(grid, agents)
    wait_for_checkpoint(grid, only_up)
    grid.kill(*grid.running)


def write_unfinished(grid: Grid, agents: dict[str, str]) -> None:
    """Leaves a send in the outbox, and a recorded turn. Both wait for the region without a majority."""
    tell(grid, "call", f"order.v1.Product/{agents['product']}", "Restock", units=5, unit_cents=10)
    tell(grid, "call", f"order.v1.Account/{agents['account']}", "Deposit", cents=100)
    order = {"customer": agents["inbox"], "account": agents["account"], "pay_at_once": True}
    lines = [{"product": agents["product"], "units": 2}]
    tell(grid, "call", f"order.v1.Order/{agents['order']}", "Place", lines=lines, **order)

    transfer = json.dumps({"to": agents["payee"], "cents": 40})
    payer = f"bank.v1.Account/{agents['payer']}"
    unknown = grid.execute("call", payer, "Transfer", transfer, "--idempotency-key=transfer", "--timeout=5s")
    assert unknown.returncode == 1, unknown


def wait_for_checkpoint(grid: Grid, node: str) -> None:
    """Waits until the node's rows have stayed the same for several rounds of its checkpoints."""
    seen = []

    def is_still() -> bool:
        seen.append((grid.folder / node / "rows/db").read_bytes())
        return seen[-8:] == 8 * seen[-1:]

    wait_until(f"{node} has made its checkpoints", is_still)


def add_schedules(folders: list[Path], region: int, key: str) -> None:
    """Appends a turn that sets two schedules to the longest logs of a region.

    No agent of the first release's program sets a schedule. The program does apply this entry, fire the
    schedules and store their rows. `started` deposits 1 cent at once, and `later` 10 cents.
    """
    logs = {file: read_log(file, region) for folder in folders for file in folder.glob("wal/*.log")}
    term, index = max(last for _, _, last in logs.values())
    agent, now_ms = sized(f"bank.v1.Account/{key}".encode()), WRITTEN_S * 1000

    def schedule(name: bytes, cents: int, due_ms: int) -> bytes:
        daily, request = b"\0" + varint(86_400_000) + b"\0\0", field(1, key.encode()) + bytes([0x10, cents])
        message = agent + sized(b"Deposit") + sized(request)
        return b"\0" + sized(name) + daily + b"\1" + message + varint(due_ms) + varint(now_ms)

    # An id, no digest, no expiry, no changes, an empty response, not recorded, not accepted, and no sends.
    turn = agent + bytes.fromhex("018bcfe5680070018203040506070809") + bytes(8)
    schedules = b"\2" + schedule(b"started", 1, now_ms) + schedule(b"later", 10, now_ms + DUE_MS)
    # The first entry of a late leadership, with one CommitScheduling.
    command = b"\1" + varint(term) + varint(1000 << 40) + b"\1\x0a" + turn + schedules
    entry = b"\1" + varint(term) + varint(index + 1) + b"\1" + sized(command)
    for file, (content, records, last) in logs.items():
        if last == (term, index):
            begin = record(7, 0, struct.pack("<2Q", records, len(content)))
            file.write_bytes(content + begin + record(1, region, struct.pack("<Q", index + 1) + entry))


def read_log(file: Path, region: int) -> tuple[bytes, int, tuple[int, int]]:
    """Returns a segment's written part, its number of records, and the id of the region's last entry."""
    content, offset, records, last = file.read_bytes(), 28, 0, (0, 0)
    while length := int.from_bytes(content[offset : offset + 4], "little"):
        if struct.unpack_from("<BQ", content, offset + 8) == (1, region):
            index, _, term = struct.unpack_from("<QBB", content, offset + 17)
            last = (term, index)
        offset, records = offset + 8 + length, records + 1
    return content[:offset], records, last


def record(kind: int, group: int, payload: bytes) -> bytes:
    framed, checksum = struct.pack("<BQ", kind, group) + payload, 0xFFFFFFFF
    # CRC-32C.
    for byte in framed:
        checksum ^= byte
        for _ in range(8):
            checksum = checksum >> 1 ^ 0x82F63B78 * (checksum & 1)
    return struct.pack("<2I", len(framed), checksum ^ 0xFFFFFFFF) + framed


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def sized(content: bytes) -> bytes:
    return varint(len(content)) + content


if __name__ == "__main__":
    main()
