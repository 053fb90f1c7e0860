"""Rolling updates, and stock clients whose messages must each take effect once meanwhile."""

import concurrent.futures
import contextlib
import json
import random
import threading
import time

from support.grid import SERVERS
from support.waiting import wait_until
from support.wire import SECOND_IS_1, THIRD_IS_1, field

ALL = [*SERVERS, "catalog-2", "catalog-3", "extension-2"]
UPGRADE = ["cluster", "upgrade", "--reason=test"]
CLIENTS = 4
# Time for which each mixture of programs serves the clients, in seconds.
MIXTURE_SECONDS = 0.3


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
