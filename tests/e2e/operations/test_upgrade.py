#!/usr/bin/env python3
"""Updates a grid under load, rolls it back, updates it again and raises its format version.

No call of a stock gRPC client may fail, and every message must take effect once.
"""

import concurrent.futures
import contextlib
import json
import pathlib
import random
import re
import shlex
import shutil
import subprocess
import tempfile
import threading
import time

from support.grid import SERVERS, LocalGrid, argument_parser, field, wait_until
from support.tools import ROOT, install_once

ALL = [*SERVERS, "catalog-2", "catalog-3", "extension-2"]
UPGRADE = ["cluster", "upgrade", "--reason=test"]
# The first rule must keep the caller an administrator.
FIRST_RULE = ["rule", "add", "cert:admin", "admin", "--reason=test"]
# Needs the newest format version, 13.
ACCEPT_LOSS = ["region", "recover", "--accept-loss", "--dry-run"]
# Needs format version 12.
SUBJECT_RULE = ["rule", "add", "token:*", "call", "bank.v1.Account/{subject}", "--reason=test"]
# Needs format version 11.
INDEX = ["index", "create", "bank.v1.Account", "balance"]
# Needs format version 10.
COMPACT = ["topic", "create", "totals", "--compact", "--reason=test"]
# Needs format version 9.
SPLIT = ["region", "split", "1", "--reason=test"]
# Needs format version 8.
PAUSE = ["agent", "pause", "counter.v1.Counter/paused", "--reason=test"]
CREATE_TOPIC = ["topic", "create", "events", "--reason=test"]
CLIENTS = 4
# Time for which each mixture of programs serves the clients, in seconds.
MIXTURE_SECONDS = 0.3
# Encoded integer fields with the value 1.
SECOND_IS_1, THIRD_IS_1 = b"\x10\x01", b"\x18\x01"


def binary_of(earlier):
    """Returns the path of a binary. Builds it if `earlier` is a commit."""
    if pathlib.Path(earlier).is_file():
        return pathlib.Path(earlier).resolve()
    commit = subprocess.check_output(["git", "rev-parse", "--verify", earlier], cwd=ROOT, text=True).strip()

    def build(folder):
        with tempfile.TemporaryDirectory() as source:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            subprocess.run(["tar", "-x"], input=archive, cwd=source, check=True)
            options = ["--release", "--locked", "--config=profile.release.debug=false", "--target-dir=target"]
            subprocess.run(["cargo", "build", *options], cwd=source, check=True)
            folder.mkdir()
            shutil.copy(f"{source}/target/release/afdg", folder)

    return install_once(f"afdg-{commit}", build) / "afdg"


def imitate_earlier(afdg, folder):
    """Returns a script that runs `afdg` as a program of the previous format version."""
    version = int(
        re.search(r" FORMAT_VERSION: u32 = (\d+)", (ROOT / "crates/types/src/limits.rs").read_text())[1]
    )
    script = pathlib.Path(folder) / "earlier"
    script.write_text(
        f'#!/bin/sh\nAFDG_TEST_FORMAT_VERSION={version - 1} exec {shlex.quote(str(afdg))} "$@"\n'
    )
    script.chmod(0o755)
    return script


def run_client(channel, key, stop):
    """Pays 1 cent into the account `total` and adds 1 to the counter `total`, again and again."""
    later = [("afdg-mode", "send"), ("afdg-delay", "2s")]
    messages = [
        ("/bank.v1.Account/Deposit", field(1, key) + SECOND_IS_1, []),
        ("/bank.v1.Account/Transfer", field(1, key) + field(2, b"total") + THIRD_IS_1, []),
        ("/counter.v1.Counter/Add", field(1, b"total") + SECOND_IS_1, later),
    ]
    rounds = 0
    while not stop.is_set():
        for path, request, metadata in messages:
            channel.unary_unary(path)(request, metadata=metadata, timeout=10)
        rounds += 1
    return rounds


@contextlib.contextmanager
def traffic(grid, channel):
    """Runs the clients, and then checks that each of their messages has taken effect once."""
    stop = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as threads:
        clients = [threads.submit(run_client, channel, b"%d" % number, stop) for number in range(CLIENTS)]
        try:
            yield
        finally:
            stop.set()
    rounds = sum(client.result() for client in clients)

    def read(agent, method, name):
        return int(json.loads(grid.output("call", agent, method))[name])

    assert read("bank.v1.Account/total", "GetBalance", "cents") == rounds
    # Waiting for the right total could miss a repeated send.
    describe = ["agent", "describe", "counter.v1.Counter/total", "-ojson"]
    wait_until("no send waits", lambda: json.loads(grid.output(*describe))["sends"] == 0)
    assert read("counter.v1.Counter/total", "Get", "value") == rounds
    print(f"{3 * rounds} messages, no failure")


def restart(grid, server, binary):
    grid.running[server].terminate()
    assert grid.running[server].wait(timeout=60) == 0
    grid.commands[server][0] = binary
    grid.start(server)


def roll(grid, binary):
    order = random.sample(list(grid.commands), len(grid.commands))
    print(f"{binary}: {' '.join(order)}")
    for server in order:
        restart(grid, server, binary)
        time.sleep(MIXTURE_SECONDS)
        wait_until(f"the grid is healthy after the restart of {server}", lambda: grid.run("status"))


def change_versions(grid, earlier, current, same_format):
    for binary in [current, earlier, current]:
        roll(grid, binary)
    if same_format:
        grid.wait_for_newest_format()
        return
    wait_until("an upgrade is offered", lambda: "afdg cluster upgrade" in grid.execute("status").stdout)
    grid.output("backup", "create", grid.folder / "backups")
    refused = grid.execute(*ACCEPT_LOSS)
    assert refused.returncode != 0 and "cluster upgrade" in " ".join(refused.stderr.split()), refused
    print(grid.output(*UPGRADE), end="")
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


def main():
    parser = argument_parser(__doc__)
    parser.add_argument(
        "--earlier", type=binary_of, help="a commit, or a binary; by default, --afdg imitates one"
    )
    parser.add_argument(
        "--same-format",
        action="store_true",
        help="--earlier has the current format version: only update and roll back",
    )
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        check(
            arguments.earlier or imitate_earlier(arguments.afdg, folder),
            arguments.afdg,
            arguments.same_format,
        )


def check(earlier, current, same_format):
    with LocalGrid(earlier, servers=ALL) as grid, grid.connect() as channel:
        grid.afdg = current
        with traffic(grid, channel):
            change_versions(grid, earlier, current, same_format)
        if same_format:
            return

        restart(grid, "node-1", earlier)
        assert grid.running["node-1"].wait(timeout=60) != 0
        print("the earlier program is refused:", grid.log("node-1").splitlines()[-1])


if __name__ == "__main__":
    main()
