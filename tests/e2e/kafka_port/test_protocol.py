"""Each advertised version of each request, and the rules that stock clients rely on without showing it."""

import re
import string
import uuid
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka.admin import AdminClient, NewTopic
from kafka import errors

from kafka_port.admin_requests import add_partitions, alter, delete, delete_records
from kafka_port.grid import running_grid
from support.kafka_wire import (
    FIRST_TIME_MS,
    Connection,
    batch,
    fetch_fields,
    produce_fields,
    produced,
    values,
)
from support.tools import ROOT
from support.waiting import SECONDS_MAX

# kafka-python has no schema of this request. shared/test_admin.py sends it with stock clients.
CONSUMER_GROUP_HEARTBEAT = 68


def test_all_advertised_versions_agree_with_the_schemas_of_kafka(afdg, full):
    """Has its own grid, because `check_short_names` needs one without other topics."""
    with running_grid(afdg, full) as grid:
        check_short_names(grid)
        check_refused_first_batch(grid)
        with Connection(grid.broker) as client:
            advertised = client.versions
            check_pipelining(client)
            check_fetches(grid, client)
            check_special_offsets(client)
            check_refused_changes(client)
            check_refusals(client)
        check_ids(grid)
        check_other_extension(grid)
        check_metrics(grid)
        check_versions(
            grid, {key: all_ for key, all_ in advertised.items() if key != CONSUMER_GROUP_HEARTBEAT}
        )


def check_versions(grid, advertised):
    used = set()

    def use_versions(step):
        def choose(request):
            versions = advertised[request.API_KEY]
            version = versions[step % len(versions)]
            used.add((request.API_KEY, version))
            return version

        with Connection(grid.broker, choose) as client:
            name = f"versions-{step}"
            use_cluster(grid, client, name)
            use_records(client, name)
            describe_as_admin_tools(grid, client, name)
            use_group(grid, client, name)
            change_topic(client, name)
            assert (
                "PLAIN" in client.ask("SaslHandshake", mechanism="GSSAPI").mechanisms and client.is_closed()
            )
        with Connection(grid.broker, choose) as client:
            assert (
                client.ask("SaslAuthenticate", auth_bytes=b"x").error_code
                == errors.IllegalSaslStateError.errno
            )

    steps = max(map(len, advertised.values()))
    with ThreadPoolExecutor(steps) as threads:
        list(threads.map(use_versions, range(steps)))
    assert used == {(key, version) for key, versions in advertised.items() for version in versions}
    print(f"{len(used)} versions of {len(advertised)} request types")


def succeeded(results):
    """Returns the only result, which must have no error."""
    [result] = results
    assert result.error_code == 0, result
    return result


def create(client, name, partitions=1, config=("retention.bytes", "123456789"), **fields):
    configs = [{"name": config[0], "value": config[1]}]
    topic = {"name": name, "num_partitions": partitions, "replication_factor": 3, "configs": configs}
    return client.ask("CreateTopics", topics=[topic], **fields).topics


def use_cluster(grid, client, name):
    assert client.ask("ApiVersions", client_software_name="a", client_software_version="1").api_keys
    succeeded(create(client, name, validate_only=True))
    succeeded(create(client, name, 2))
    metadata = client.ask("Metadata", topics=[{"name": name}])
    brokers = {broker.node_id: f"{broker.host}:{broker.port}" for broker in metadata.brokers}
    assert sorted(brokers.values()) == sorted(grid.kafka.values())
    assert [one.leader_id in brokers for one in succeeded(metadata.topics).partitions] == [True, True]
    assert {broker.broker_id for broker in client.ask("DescribeCluster").brokers} == brokers.keys()
    found = client.ask("FindCoordinator", key=name, coordinator_keys=[name])
    assert succeeded(found.coordinators or [found]).node_id in brokers
    assert config_of(client, name, "retention.bytes") == "123456789"


def config_of(client, name, key):
    resource = {"resource_type": 2, "resource_name": name, "configuration_keys": [key]}
    described = client.ask("DescribeConfigs", resources=[resource], include_synonyms=True)
    [config] = succeeded(described.results).configs
    assert config.synonyms[0].value == config.value
    return config.value


def change_topic(client, name):
    succeeded(alter(client, "AlterConfigs", name, {"name": "max.message.bytes", "value": "9999"}))
    appended = {"name": "cleanup.policy", "config_operation": 2, "value": "compact"}
    succeeded(alter(client, "IncrementalAlterConfigs", name, appended))
    keys = ["retention.bytes", "max.message.bytes", "cleanup.policy"]
    assert [config_of(client, name, key) for key in keys] == ["-1", "9999", "delete,compact"]
    succeeded(add_partitions(client, name, 3))
    assert succeeded(delete_records(client, name, 3)).low_watermark == 3
    assert succeeded(delete(client, name)).name == name


def use_records(client, name):
    client.topic_id(name)
    producer_id = succeeded([client.ask("InitProducerId", transactional_id=None)]).producer_id
    for sequence in [0, 2, 2]:
        records = batch(b"a", b"b", producer_id=producer_id, sequence=sequence)
        assert client.produce(name, records).base_offset == sequence
    # An offset inside a batch returns the whole batch.
    first, second = client.fetch(name, [3, 0])
    assert (values(first), first.high_watermark, values(second)) == ([b"a", b"b"], 4, [])
    for time_ms, offset in {-2: 0, -1: 4, FIRST_TIME_MS + 1: 1, FIRST_TIME_MS + 2: -1}.items():
        assert succeeded(list_offsets(client, name, time_ms)).offset == offset


def describe_as_admin_tools(grid, client, name):
    page = {"topics": [{"name": name}], "response_partition_limit": 1}
    first = client.ask("DescribeTopicPartitions", **page, cursor=None)
    second = client.ask("DescribeTopicPartitions", **page, cursor={"topic_name": name, "partition_index": 1})
    assert [succeeded(succeeded(one.topics).partitions).partition_index for one in [first, second]] == [0, 1]
    assert (first.next_cursor.partition_index, second.next_cursor) == (1, None)
    sizes = []
    for broker in grid.kafka.values():
        with Connection(broker, client.choose) as other:
            found = other.ask("DescribeLogDirs", topics=[{"topic": name, "partitions": [0, 1]}])
        partitions = [one for topic in succeeded(found.results).topics for one in topic.partitions]
        sizes += [(one.partition_index, one.partition_size > 0) for one in partitions]
    assert sorted(sizes) == [(0, True), (1, False)]
    assert client.ask("DescribeAcls").error_code == errors.SecurityDisabledError.errno


def list_offsets(client, name, time_ms):
    topics = [{"name": name, "partitions": [{"partition_index": 0, "timestamp": time_ms}]}]
    return client.ask("ListOffsets", topics=topics).topics[0].partitions


def check_special_offsets(client):
    """The latest time (KIP-734), the first local record (KIP-405), and the last tiered one (KIP-1005)."""
    succeeded(create(client, "times"))
    assert succeeded(list_offsets(client, "times", -3)).offset == -1
    for records in [batch(b"a", b"b"), batch(b"c")]:
        succeeded([client.produce("times", records)])
    assert [succeeded(list_offsets(client, "times", kind)).offset for kind in [-3, -4, -5]] == [1, 0, -1]


def use_group(grid, client, name):
    join = {"group_id": name, "session_timeout_ms": 600_000, "protocol_type": "test"}
    join["protocols"] = [{"name": "any", "metadata": b"wish"}]
    joined = client.ask("JoinGroup", **join)
    if joined.error_code == errors.MemberIdRequiredError.errno:
        joined = client.ask("JoinGroup", **join, member_id=joined.member_id)
    assert [one.metadata for one in joined.members] == [b"wish"] and joined.leader == joined.member_id
    own, generation = {"member_id": joined.member_id}, joined.generation_id
    member = own | {"group_id": name}
    synced = client.ask(
        "SyncGroup", **member, generation_id=generation, assignments=[own | {"assignment": b"all"}]
    )
    assert synced.assignment == b"all"
    succeeded([client.ask("Heartbeat", **member, generation_id=generation)])

    offset = {"partition_index": 1, "committed_offset": 7, "committed_metadata": "note"}
    topics = [{"name": name, "partitions": [offset]}]
    committed = client.ask("OffsetCommit", **member, generation_id_or_member_epoch=generation, topics=topics)
    succeeded(committed.topics[0].partitions)
    assert committed_offsets(client, name) == [(-1, ""), (7, "note")]
    # Kafka stores any number, and kafkajs commits this one for the beginning.
    offset["committed_offset"] = -2
    client.ask("OffsetCommit", **member, generation_id_or_member_epoch=generation, topics=topics)
    assert committed_offsets(client, name) == [(-1, ""), (-2, "note")]

    described = succeeded(client.ask("DescribeGroups", groups=[name]).groups)
    assert (described.group_state, described.members[0].member_assignment) == ("Stable", b"all")
    listed = []
    for broker in grid.kafka.values():
        with Connection(broker, client.choose) as other:
            listed += [group.group_id for group in other.ask("ListGroups").groups]
    assert listed.count(name) == 1
    succeeded([client.ask("LeaveGroup", **member, members=[own])])
    topics = [{"name": name, "partitions": [{"partition_index": 0}]}]
    succeeded(succeeded([client.ask("OffsetDelete", group_id=name, topics=topics)]).topics[0].partitions)
    succeeded(client.ask("DeleteGroups", groups_names=[name]).results)


def committed_offsets(client, name):
    wanted = {"group_id": name, "topics": [{"name": name, "partition_indexes": [0, 1]}]}
    fetched = client.ask("OffsetFetch", **wanted, groups=[wanted])
    [topic] = succeeded(fetched.groups or [fetched]).topics
    return [(one.committed_offset, one.metadata) for one in topic.partitions]


def check_ids(grid):
    """The id of a deleted topic never stands for a new topic with its name."""
    with Connection(grid.broker, lambda kind: client.versions[kind.API_KEY][-1]) as client:
        old = succeeded(create(client, "reborn")).topic_id
        assert client.topic_id("reborn") == old
        assert succeeded(delete(client, topic_id=old)).name == "reborn"
        new = succeeded(create(client, "reborn")).topic_id
        for result in [
            *client.fetch("reborn", [0]),
            *delete(client, topic_id=old),
            *delete(client, topic_id=uuid.UUID(int=7)),
            *client.ask("Metadata", topics=[{"name": None, "topic_id": old}]).topics,
            client.produce("reborn", batch(b"")),
        ]:
            assert result.error_code == errors.UnknownTopicIdError.errno, result
    with Connection(grid.broker) as client:
        assert client.topic_id("reborn") == new != old
        succeeded(delete(client, topic_id=new))


def check_other_extension(grid):
    """What was added through one extension can be used through another one at once."""
    with Connection(grid.broker) as client, Connection(grid.kafka["extension-2"]) as other:
        topic_id = succeeded(create(client, "growing")).topic_id
        succeeded(other.ask("Metadata", topics=[{"name": None, "topic_id": topic_id}]).topics)
        for index in range(1, 4):
            succeeded(add_partitions(client, "growing", index + 1))
            assert succeeded([other.produce("growing", batch(b"new"), index=index)]).base_offset == 0


def check_short_names(grid):
    """librdkafka fails on metadata that is too compact."""
    admin, names = AdminClient({"bootstrap.servers": grid.broker}), list(string.ascii_lowercase)
    for created in admin.create_topics([NewTopic(name, 1) for name in names]).values():
        created.result()
    assert admin.list_topics(timeout=SECONDS_MAX).topics.keys() >= set(names)
    for deleted in admin.delete_topics(names).values():
        deleted.result()


def check_refused_first_batch(grid):
    """No batch overtakes an idempotent producer's first one, which could then never be stored."""
    good = [batch(value, producer_id=7, sequence=number) for number, value in enumerate([b"a", b"b"])]
    large = batch(bytes(600_000), bytes(600_000), producer_id=7, sequence=0)
    with Connection(grid.broker) as client:
        assert client.produce("refused", good[0]).error_code == errors.UnknownTopicOrPartitionError.errno
        assert client.is_closed()
    with Connection(grid.broker) as client:
        succeeded(create(client, "refused"))
    for first in [large, good[0][:-2] + b"!\0"]:
        with Connection(grid.broker) as client:
            frames = [client.encode("Produce", **produce_fields("refused", one)) for one in [first, good[1]]]
            client.socket.sendall(b"".join(frames))
            assert produced(client.receive()).error_code
            # The connection ends, perhaps after a second refusal.
            client.input.read()
    with Connection(grid.broker) as client:
        assert [client.produce("refused", one).base_offset for one in good] == [0, 1]


def check_metrics(grid):
    """After requests with and without errors, the extension has each documented metric."""
    documented = set(re.findall(r"afdg_kafka_\w+", (ROOT / "docs/reference/metrics.md").read_text()))
    exported = {series.partition("{")[0].removesuffix("_count") for series in grid.metrics("extension")}
    assert documented and documented <= exported, documented - exported


def check_pipelining(client):
    """Requests that are sent at once take effect in order, with and without idempotence and responses."""
    succeeded(create(client, "pipelined"))
    expected, frames = [b"%d" % number for number in range(60)], []
    for number, value in enumerate(expected):
        records = batch(value, producer_id=7, sequence=number) if number < 20 else batch(value)
        frames.append(client.encode("Produce", **produce_fields("pipelined", records, acks=int(number < 40))))
    client.socket.sendall(b"".join(frames))
    assert [produced(client.receive()).base_offset for _ in range(40)] == list(range(40))
    assert values(*client.fetch("pipelined", [0])) == expected


def check_fetches(grid, client):
    succeeded(create(client, "fetched", 6))
    client.send("Fetch", **fetch_fields("fetched", 6 * [0]), max_wait_ms=60_000)
    with Connection(grid.kafka["extension-2"]) as other:
        for index in range(6):
            succeeded([other.produce("fetched", batch(b"new"), index=index)])
    assert any(map(values, client.receive().responses[0].partitions)), "the fetch has not waited"
    # A response has room for one batch only, and yet each partition gets its turn.
    starving = set(range(6))
    while starving:
        [served] = filter(values, client.fetch("fetched", 6 * [0], max_bytes=1))
        starving.discard(served.partition_index)


def check_refused_changes(client):
    """The codes are those of Kafka's ConfigAdminManager, ControllerApis, LogConfig and Partition."""
    succeeded(create(client, "table", 2, config=("cleanup.policy", "compact")))
    hour, new = {"name": "retention.ms", "value": "3600000"}, {"name": "new", "replication_factor": 1}
    resource = {"resource_type": 2, "resource_name": "table", "configs": [hour]}
    refusals = {
        errors.InvalidConfigurationError: [
            *create(client, "new", config=("segment.bytez", "1048576")),
            *create(client, "new", config=("segment.bytes", "1 GB")),
            *create(client, "new", config=("retention.ms", "-2")),
            *create(client, "new", config=("cleanup.policy", "compact,remove")),
            *create(client, "new", config=("message.timestamp.type", "logappendtime")),
            *alter(client, "IncrementalAlterConfigs", "table", hour | {"config_operation": 2}),
            # Kafka accepts this one, and then refuses records that AFDG would store.
            *create(client, "new", config=("message.timestamp.after.max.ms", "1000")),
        ],
        errors.InvalidRequestError: [
            *client.ask("CreateTopics", topics=2 * [new | {"num_partitions": 1}]).topics,
            *client.ask("AlterConfigs", resources=2 * [resource]).responses,
            *alter(client, "AlterConfigs", "table", hour, hour),
            *alter(client, "AlterConfigs", "table", hour | {"value": None}),
            *alter(client, "IncrementalAlterConfigs", "table", hour | {"config_operation": 4}),
            *alter(client, "IncrementalAlterConfigs", "", hour, resource_type=4),
            *delete(client),
            *delete(client, "table", client.topic_id("table")),
        ],
        errors.UnknownTopicOrPartitionError: [
            *alter(client, "AlterConfigs", "new", hour),
            *add_partitions(client, "new", 2),
            *delete_records(client, "new", 0),
            *delete_records(client, "pipelined", 0, index=1),
        ],
        errors.InvalidPartitionsError: [
            add_partitions(client, "table", count)[0] for count in [-1, 0, 1, 2, 2**31 - 1]
        ],
        errors.InvalidReplicationAssignmentError: add_partitions(
            client, "table", 3, assignments=[{"broker_ids": [1]}]
        ),
        errors.OffsetOutOfRangeError: [delete_records(client, "pipelined", at)[0] for at in [-2, 61]],
        errors.PolicyViolationError: delete_records(client, "table", -1),
    }
    for error, results in refusals.items():
        assert [one.error_code for one in results] == len(results) * [error.errno], (error, results)
    assert config_of(client, "table", "retention.ms") == "604800000"
    succeeded(delete(client, "table"))


def check_refusals(client):
    refusals = [
        (errors.InvalidPartitionsError, *create(client, "huge", 2**31 - 1)),
        (errors.InvalidTopicError, *create(client, "../up")),
        (errors.UnknownTopicOrPartitionError, *client.ask("Metadata", topics=[{"name": "missing"}]).topics),
        (errors.UnknownTopicOrPartitionError, client.produce("pipelined", batch(b""), index=-1)),
        (errors.InvalidRequiredAcksError, client.produce("pipelined", batch(b""), acks=2)),
        (
            errors.OutOfOrderSequenceNumberError,
            client.produce("pipelined", batch(b"", producer_id=7, sequence=99)),
        ),
        (errors.OffsetOutOfRangeError, *client.fetch("pipelined", [61])),
        (
            errors.TransactionalIdAuthorizationFailedError,
            *client.ask("FindCoordinator", coordinator_keys=["t"], key_type=1).coordinators,
        ),
        (errors.TransactionalIdAuthorizationFailedError, client.ask("InitProducerId", transactional_id="t")),
    ]
    for error, result in refusals:
        assert result.error_code == error.errno, (error, result)
    # A client of the future gets the versions in the oldest format.
    client.socket.sendall(bytes.fromhex("00000008 0012 0063 00000001"))
    client.waiting.append(("ApiVersions", 0, 1))
    response = client.receive()
    assert response.error_code == errors.UnsupportedVersionError.errno and response.api_keys
    client.send("Produce", **produce_fields("missing", batch(b""), acks=0))
    assert client.is_closed()
