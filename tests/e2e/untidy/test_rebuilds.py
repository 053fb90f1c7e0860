"""A rebuild sends and publishes nothing twice, also if it is interrupted, and continued from a backup."""

import json

import grpc
import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from support import stubs
from support.grid import REASON
from support.waiting import SECONDS_MAX
from untidy.grid import create_grid
from untidy.topics import create, produce, wait_for_delivery, wait_for_rows

TOTAL, AUDIT = "untidy.v1.Total", "untidy.v1.Audit"
REBUILD = ["subscription", "rebuild", TOTAL, "--yes", REASON]


def sell(grid, *amounts):
    produce(grid, "sales", [(f"c{cents}", json.dumps({"cents": cents})) for cents in amounts])


def expect(grid, total, downstream):
    wait_for_delivery(grid, TOTAL, "sales")
    query = f"""select (select cents[-1] from agents."{TOTAL}" where key = 'all'),
        (select list(cents[-1]) from agents."{AUDIT}"), (select sum(cents) from topics.counted)"""
    wait_for_rows(grid, query, [(total, 2 * [downstream], downstream)])


def test_each_record_reaches_other_agents_and_topics_once(grid):
    create(grid, "--retain=forever", name="sales", partitions=3)
    sell(grid, 1, 2, 4)
    expect(grid, 7, 7)
    # This record has had no effect yet, so the rebuild must pass it on.
    grid.output("subscription", "pause", TOTAL, REASON)
    sell(grid, 8)
    for _ in range(2):
        grid.output(*REBUILD)
    sell(grid, 16)
    expect(grid, 31, 31)
    grid.output(*REBUILD, "--republish")
    expect(grid, 31, 62)


@pytest.mark.usefixtures("duckdb")
@pytest.mark.release
def test_an_interrupted_rebuild_and_kafkas_properties_survive_a_restart_and_a_restore(
    afdg, python_sdk, scratch, monkeypatch
):
    monkeypatch.setenv("AFDG_PYTHON", str(python_sdk))
    properties = {"retention.ms": "-1", "segment.ms": "60000"}
    with create_grid(afdg) as old:
        old.wait_for_newest_format()
        admin = AdminClient({"bootstrap.servers": old.broker})
        admin.create_topics([NewTopic("sales", 3, config=properties)])["sales"].result()
        sell(old, 1, 2, 4)
        expect(old, 7, 7)
        begin_rebuild(old)
        sell(old, 8)
        old.kill("catalog", "extension")
        old.start_and_wait("catalog", "extension")
        old.output("backup", "create", scratch / "backups")
    with create_grid(afdg) as new:
        new.wait_for_newest_format()
        new.output("restore", scratch / "backups", REASON)
        new.repeat(*REBUILD)
        expect(new, 15, 15)
        admin = AdminClient({"bootstrap.servers": new.broker})
        [described] = admin.describe_configs([ConfigResource("topic", "sales")]).values()
        assert {name: described.result()[name].value for name in properties} == properties
        new.check_logs()


def begin_rebuild(grid):
    """Sends the first request of the command, and no other."""
    messages, services = stubs.load("afdg/admin/v1/subscriptions.proto")
    with grpc.insecure_channel(grid.listen["extension"], [("grpc.enable_http_proxy", 0)]) as channel:
        request = messages.RebuildSubscriptionsRequest(type=TOTAL, actor="test", reason="test")
        assert services.SubscriptionsStub(channel).RebuildSubscriptions(request, SECONDS_MAX).is_quiet
