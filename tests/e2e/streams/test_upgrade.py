"""A cluster of format version 10 is updated under traffic. Subscriptions and indexes wait for its upgrade."""

from pathlib import Path

import grpc
import pytest

from streams.grid import (
    CUSTOMER,
    EXAMPLE,
    SUBSCRIPTIONS,
    create_grid,
    wait_for_declarations,
    wait_for_records,
)
from streams.publisher import Publisher
from streams.totals import check_ledger
from support import forms
from support.grid import NODES, REASON, Grid
from support.ledger import Ledger
from support.updates import ALL, INDEX, UPGRADE, roll, traffic

# The last commit with format version 10.
EARLIER = "9ed9041c"
ADVICE = "afdg cluster upgrade"
CHANNEL_OPTIONS = [("grpc.default_authority", "localhost"), ("grpc.enable_http_proxy", 0)]


@pytest.fixture
def ledger(afdg: Path) -> Ledger:
    return Ledger.load(afdg, full=True)


@forms.long
@pytest.mark.parametrize("earlier", [EARLIER], indirect=True)
def test_subscriptions_and_indexes_wait_for_the_upgrade(afdg: Path, ledger: Ledger, earlier: Path) -> None:
    grid = create_grid(earlier, ALL)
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
            wait_for_declarations(grid)
            # The servers now read logs and rows with both format versions.
            roll(grid, afdg)
        check_ledger(grid, ledger)
        assert grid.answer(*INDEX)["state"] == "ready"
        grid.check_logs()
    print(ledger)


def check_everything_waits(grid: Grid) -> None:
    grid.wait("an upgrade is offered", lambda: ADVICE in grid.execute("status").stdout)
    for found in grid.lines("subscription", "list", until=lambda found: len(found) > SUBSCRIPTIONS):
        assert found["state"] == "waiting" and ADVICE in found["problem"], found
    assert_refused(grid, INDEX, ADVICE)
    assert grid.lines("index", "list") == []
    assert grid.output("agent", "list", "--type", CUSTOMER) == ""
    wait_for_records(grid, "purchases", 1)


def assert_refused(grid: Grid, command: list[str], *texts: str) -> None:
    """The error must contain one of the texts."""
    done = grid.execute(*command)
    assert done.returncode != 0 and any(text in " ".join(done.stderr.split()) for text in texts), done
