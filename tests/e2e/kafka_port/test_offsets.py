"""Committed offsets: negative ones, their deletion, the lag, and groups with many partitions."""

import contextlib

from confluent_kafka import Consumer, TopicPartition
from kafka import errors

from kafka_port.grid import running_grid, wait_for_metric
from kafka_port.topics import create_topic
from support import forms
from support.grid import REASON
from support.kafka_wire import Connection, batch
from support.waiting import SECONDS_MAX

TOPIC, BEGINNING = "positions", -2
# The names are long, so that the description of a group needs several responses.
WIDE_TOPICS, WIDE_PARTITIONS = [f"wide-{number}-{240 * 'x'}" for number in range(10)], 1_024
MANY_GROUPS = 10_100


@forms.short_in_release
def test_offsets_are_stored_and_deleted_as_in_kafka(afdg, full):
    """Has its own grid, because it looks for the first refused commits in the metrics and the log."""
    with running_grid(afdg, full) as grid:
        create_topic(grid, TOPIC, "--partitions=3")
        with Connection(grid.broker) as client:
            for index, count in enumerate([10, 20, 30]):
                assert client.produce(TOPIC, batch(*count * [b"v"]), index=index).error_code == 0
            check_lag(grid, client)
            check_negative_offsets(grid, client)
            check_deletion(client)
            check_refused_commits(grid, client)
            partitions = check_wide_group(grid)
            if full:
                check_many_groups(grid, client)
        print(
            f"negative offsets, OffsetDelete, lag, refused commits and a group with {partitions:,} partitions"
        )


def commit_fields(group, offsets, **fields):
    partitions = [
        {"partition_index": index, "committed_offset": at} | fields for index, at in offsets.items()
    ]
    return {"group_id": group, "topics": [{"name": TOPIC, "partitions": partitions}]}


def codes(response):
    return [partition.error_code for topic in response.topics for partition in topic.partitions]


def commit(client, group, offsets, **fields):
    return codes(client.ask("OffsetCommit", **commit_fields(group, offsets, **fields)))


def fetch(client, *groups):
    """Returns all offsets of each group."""
    wanted = [{"group_id": group, "topics": None} for group in groups]
    found = client.ask("OffsetFetch", groups=wanted).groups
    assert [(one.group_id, one.error_code) for one in found] == [(group, 0) for group in groups]
    return [
        {one.partition_index: one.committed_offset for topic in group.topics for one in topic.partitions}
        for group in found
    ]


def check_lag(grid, client):
    assert commit(client, "partial", {0: 4}) == [0]
    found = grid.answer("group", "describe", "partial")
    assert [position["lag"] for position in found["positions"]] == [6, 20, 30], found
    assert (found["lag"], found["lag_without_offset"]) == (56, 50), found
    wait_for_metric(grid, "afdg_group_lag_records", 'group="partial"', 56)
    wait_for_metric(grid, "afdg_group_lag_without_offset_records", 'group="partial"', 50)


def check_negative_offsets(grid, client):
    assert commit(client, "reset", {0: 10, 1: 20, 2: 30}) == [0, 0, 0]
    assert commit(client, "reset", {0: BEGINNING, 1: -1}) == [0, 0]
    assert fetch(client, "reset", "unknown", "partial") == [{0: BEGINNING, 1: -1, 2: 30}, {}, {0: 4}]
    positions = grid.answer("group", "describe", "reset")["positions"]
    assert [(one["offset"], one["lag"]) for one in positions] == [(0, 10), (None, 20), (30, 0)], positions
    assert grid.answer("topic", "read", TOPIC, "--group=reset", "--partition=0", "--max=1")["offset"] == 0


def check_deletion(client):
    def delete(group, *indexes):
        topics = [{"name": TOPIC, "partitions": [{"partition_index": index} for index in indexes]}]
        return client.ask("OffsetDelete", group_id=group, topics=topics)

    assert delete("unknown", 0).error_code == errors.GroupIdNotFoundError.errno
    assert codes(delete("reset", 1, 3)) == [0, errors.UnknownTopicOrPartitionError.errno]
    subscription = b"\0\0\0\0\0\1" + len(TOPIC).to_bytes(2) + TOPIC.encode() + b"\0\0\0\0"
    join = {"group_id": "reset", "session_timeout_ms": 600_000, "protocol_type": "consumer"}
    join |= {"group_instance_id": "one", "protocols": [{"name": "range", "metadata": subscription}]}
    assert client.ask("JoinGroup", **join).error_code == 0
    assert codes(delete("reset", 2)) == [errors.GroupSubscribedToTopicError.errno]
    assert fetch(client, "reset") == [{0: 1, 2: 30}]


def check_refused_commits(grid, client):
    """Both a refusal by the group and one of a single partition are counted and logged."""
    assert commit(client, "reset", {0: 5}) == [errors.UnknownMemberIdError.errno]
    too_large = errors.OffsetMetadataTooLargeError.errno
    assert commit(client, "partial", {0: 5}, committed_metadata=5_000 * "x") == [too_large]
    for error in ["UNKNOWN_MEMBER_ID", "OFFSET_METADATA_TOO_LARGE"]:
        assert grid.metrics("extension")[f'afdg_group_refused_commits_total{{error="{error}"}}'] > 0
        grid.wait(f"{error} is logged", lambda error=error: error in grid.log("extension"))
    assert client.ask("LeaveGroup", group_id="reset", members=[{"group_instance_id": "one"}]).error_code == 0


def check_wide_group(grid):
    for topic in WIDE_TOPICS:
        create_topic(grid, topic, f"--partitions={WIDE_PARTITIONS}")
    keys = [(topic, index) for topic in WIDE_TOPICS for index in range(WIDE_PARTITIONS)]
    assigned = []

    def on_assign(consumer, partitions):
        assigned.extend(partitions)
        # Fetching from all of them would only cost time.
        consumer.assign([])

    settings = {"bootstrap.servers": grid.broker, "group.id": "wide", "enable.auto.commit": False}
    with contextlib.closing(Consumer(settings | {"client.id": 64 * "c"})) as consumer:
        consumer.subscribe(WIDE_TOPICS, on_assign=on_assign)
        grid.wait(
            "all partitions are assigned", lambda: not consumer.poll(0.1) and len(assigned) == len(keys)
        )
        consumer.commit(offsets=[TopicPartition(*key, key[1]) for key in keys], asynchronous=False)
        stored = consumer.committed([TopicPartition(*key) for key in keys], SECONDS_MAX)
        assert [one.offset for one in stored] == [index for _, index in keys]
        positions = grid.answer("group", "describe", "wide")["positions"]
        assert [(one["topic"], one["offset"]) for one in positions] == keys
    for topic in WIDE_TOPICS:
        grid.output("topic", "delete", topic, REASON)
    return len(keys)


def check_many_groups(grid, client):
    names = [f"many-{number}" for number in range(MANY_GROUPS)]
    for name in names:
        assert commit(client, name, {0: 1}) == [0]
    listed = []
    for broker in grid.kafka.values():
        with Connection(broker) as other:
            listed += [group.group_id for group in other.ask("ListGroups").groups]
    assert sorted(name for name in listed if name.startswith("many-")) == sorted(names)
    for start in range(0, len(names), 20):
        client.ask("DeleteGroups", groups_names=names[start : start + 20])
