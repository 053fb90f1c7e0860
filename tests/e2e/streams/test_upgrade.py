"""A cluster of format version 10 is updated under traffic. Subscriptions and indexes wait for its upgrade."""

from pathlib import Path

import grpc

from check_upgrade import ALL, INDEX, UPGRADE, roll, traffic
from shifts.grid import REASON
from streams.grid import CUSTOMER, EXAMPLE, SUBSCRIPTIONS, RetailGrid
from streams.ledger import Ledger
from streams.publisher import Publisher

ADVICE = "afdg cluster upgrade"
CHANNEL_OPTIONS = [("grpc.default_authority", "localhost"), ("grpc.enable_http_proxy", 0)]
NODES = [server for server in ALL if server.startswith("node")]


def check(afdg: Path, earlier: Path, full: bool) -> str:
    ledger, grid = Ledger.load(afdg, full), RetailGrid(earlier, ALL)
    for node in NODES:
        grid.commands[node].remove(EXAMPLE)
    extensions = ",".join(address for name, address in grid.listen.items() if name.startswith("extension"))
    with grid, grpc.insecure_channel(f"ipv4:{extensions}", CHANNEL_OPTIONS) as channel:
        grid.wait_for_newest_format()
        # The example declares this topic, and must accept one with other settings.
        grid.output("topic", "create", "purchases", "--partitions=5", REASON)
        grid.afdg, publisher = afdg, Publisher(grid, ledger.lines)
        with traffic(grid, channel), publisher.running():
            publisher.surge()
            assert_refused(grid, INDEX, "need a newer version of AFDG", ADVICE)
            for node in NODES:
                grid.commands[node].append(EXAMPLE)
            roll(grid, afdg)
            check_everything_waits(grid)
            publisher.surge()
            grid.output(*UPGRADE)
            grid.wait_for_declarations()
            # The servers now read logs and rows with both format versions.
            roll(grid, afdg)
        ledger.check(grid)
        assert grid.answer(*INDEX)["state"] == "ready"
        grid.check_logs()
    return str(ledger)


def check_everything_waits(grid: RetailGrid) -> None:
    grid.wait("an upgrade is offered", lambda: ADVICE in grid.execute("status").stdout)
    for found in grid.lines("subscription", "list", until=lambda found: len(found) > SUBSCRIPTIONS):
        assert found["state"] == "waiting" and ADVICE in found["problem"], found
    assert_refused(grid, INDEX, ADVICE)
    assert grid.lines("index", "list") == []
    assert grid.output("agent", "list", "--type", CUSTOMER) == ""
    grid.wait_for_records("purchases", 1)


def assert_refused(grid: RetailGrid, command: list[str], *texts: str) -> None:
    """The error must contain one of the texts."""
    done = grid.execute(*command)
    assert done.returncode != 0 and any(text in " ".join(done.stderr.split()) for text in texts), done
