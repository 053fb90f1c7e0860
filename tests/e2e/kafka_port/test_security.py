"""TLS, SASL and access rules on the Kafka port."""

import contextlib
import json
import ssl
import struct
import time

import kafka
from confluent_kafka import Producer
from confluent_kafka.admin import AclBindingFilter, AdminClient
from kafka import errors

from kafka_port.admin_requests import add_partitions, alter, delete, delete_records
from support.grid import REASON, Grid
from support.kafka_wire import Connection, batch
from support.tokens import accept_jwts, accept_tokens, jwt
from support.waiting import SECONDS_MAX, wait_until

RULES = [
    "cert:admin admin",
    "token:writer publish orders",
    "token:reader read orders",
    "token:reader join billing",
    "token:leaver read orders",
    "token:operator admin",
    "jwt:ann publish sessions",
]
TOPIC_DENIED, GROUP_DENIED = (errors.TopicAuthorizationFailedError, errors.GroupAuthorizationFailedError)


def test_certificates_tokens_and_access_rules_apply_to_kafka_clients(afdg):
    grid = Grid(afdg, kafka=True, regions=1)
    accept_tokens(grid, "writer", "reader", "operator", "leaver")
    accept_jwts(grid)
    with grid:
        grid.wait_for_newest_format()
        for topic in ["secrets", "sessions"]:
            grid.output("topic", "create", topic, REASON)
        for rule in RULES:
            grid.output("rule", "add", *rule.split(), REASON)
        # The extension has the rules once it knows this topic.
        grid.output("topic", "create", "orders", REASON)
        with connect(grid, "leaver") as leaver:
            assert can_read(leaver)
            accept_tokens(grid, "writer", "reader", "operator")
            use_stock_clients(grid)
            check_strangers(grid)
            check_rules(grid)
            check_descriptions(grid)
            wait_until("a revoked token ends its connection", lambda: not can_read(leaver))
        check_audit(grid)
        check_lifetimes(grid)
        authenticate_again(grid)
        grid.check_logs()


def connect(grid, token=None):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(grid.admin / "ca.crt")
    client = Connection(grid.kafka["extension"], tls=tls)
    if token:
        assert authenticate(client, token).error_code == 0
    return client


def authenticate(client, token):
    client.ask("SaslHandshake", mechanism="PLAIN")
    return client.ask("SaslAuthenticate", auth_bytes=f"admin\0admin\0{token}".encode())


def can_read(client):
    with contextlib.suppress(ConnectionError):
        return client.fetch("orders", [0])[0].error_code == 0
    return False


def use_stock_clients(grid):
    broker, authority = grid.kafka["extension"], str(grid.admin / "ca.crt")
    common = {"bootstrap.servers": broker, "security.protocol": "SASL_SSL", "ssl.ca.location": authority}
    identities = {
        "certificate": {
            "security.protocol": "SSL",
            "ssl.certificate.location": grid.admin / "tls.crt",
            "ssl.key.location": grid.admin / "tls.key",
        },
        "plain": {"sasl.mechanism": "PLAIN", "sasl.username": "any", "sasl.password": "writer"},
        "bearer": {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: ("writer", 2**32)},
    }
    for name, identity in identities.items():
        producer = Producer(common | identity | {"enable.idempotence": True})
        producer.produce("orders", name)
        assert producer.flush(SECONDS_MAX) == 0, name
    consumer = kafka.KafkaConsumer(
        "orders",
        bootstrap_servers=broker,
        group_id="billing",
        auto_offset_reset="earliest",
        consumer_timeout_ms=SECONDS_MAX * 1_000,
        security_protocol="SASL_SSL",
        ssl_cafile=authority,
        sasl_mechanism="PLAIN",
        sasl_plain_username="any",
        sasl_plain_password="reader",
    )
    with contextlib.closing(consumer):
        assert [next(consumer).value.decode() for _ in identities] == list(identities)
        consumer.commit()


def check_strangers(grid):
    with connect(grid) as client:
        assert not client.ask("Metadata", topics=None).topics and not can_read(client)
        assert authenticate(client, "guess").error_code == errors.SaslAuthenticationFailedError.errno
        assert client.is_closed()
    with connect(grid) as client:
        client.send("Metadata", topics=[{"name": 20_000 * "x"}])
        assert client.is_closed()
    # After version 0 of the handshake, the token and its answer have no header.
    with connect(grid) as client:
        client.choose = lambda request: client.versions[request.API_KEY][0]
        client.ask("SaslHandshake", mechanism="PLAIN")
        client.socket.sendall(struct.pack(">i", 8) + b"\0\0reader")
        assert client.input.read(4) == bytes(4) and can_read(client)


def check_descriptions(grid):
    """Admin tools see the rules as ACLs, and only the topics that their client may know."""
    admin = AdminClient(
        {
            "bootstrap.servers": grid.kafka["extension"],
            "security.protocol": "SSL",
            "ssl.ca.location": grid.admin / "ca.crt",
            "ssl.certificate.location": grid.admin / "tls.crt",
            "ssl.key.location": grid.admin / "tls.key",
        }
    )
    wanted = AclBindingFilter("topic", "orders", "match", None, None, "any", "any")
    assert {
        (acl.principal, acl.name, acl.operation.name) for acl in admin.describe_acls(wanted).result()
    } == {
        ("User:cert:admin", "*", "ALL"),
        ("User:token:operator", "*", "ALL"),
        ("User:token:writer", "orders", "WRITE"),
        ("User:token:reader", "orders", "READ"),
        ("User:token:leaver", "orders", "READ"),
    }
    with connect(grid, "reader") as reader:
        assert reader.ask("DescribeAcls").error_code == errors.ClusterAuthorizationFailedError.errno
        [directory] = reader.ask("DescribeLogDirs", topics=None).results
        for topics in [directory.topics, reader.ask("DescribeTopicPartitions", cursor=None).topics]:
            assert [topic.name for topic in topics] == ["orders"]
        [secrets] = reader.ask("DescribeTopicPartitions", topics=[{"name": "secrets"}], cursor=None).topics
        assert (secrets.error_code, secrets.partitions) == (TOPIC_DENIED.errno, [])


def check_rules(grid):
    with connect(grid, "reader") as reader, connect(grid, "writer") as writer:
        assert [topic.name for topic in reader.ask("Metadata", topics=None).topics] == ["orders"]
        assert reader.ask("ListGroups").groups and not writer.ask("ListGroups").groups
        secrets, orders = ([{"name": name, "partitions": [{}]}] for name in ["secrets", "orders"])
        new = {"name": "new", "num_partitions": 1, "replication_factor": 1}
        with connect(grid, "operator") as operator:
            secret_id = reader.topic_ids["secrets"] = operator.topic_id("secrets")
        for result in [
            reader.produce("orders", batch(b"")),
            *writer.fetch("orders", [0]),
            *reader.fetch("secrets", [0]),
            *reader.ask("Metadata", topics=[{"name": "secrets"}, {"name": "missing"}]).topics,
            *reader.ask("ListOffsets", topics=secrets).topics[0].partitions,
            *reader.ask("OffsetCommit", group_id="billing", topics=secrets).topics[0].partitions,
            *reader.ask(
                "DescribeConfigs", resources=[{"resource_type": 2, "resource_name": "secrets"}]
            ).results,
            *writer.ask("CreateTopics", topics=[new]).topics,
            *writer.ask("CreateTopics", topics=[new], validate_only=True).topics,
            *delete(writer, "orders"),
            *delete(writer, topic_id=writer.topic_id("orders")),
            *alter(writer, "AlterConfigs", "orders"),
            *alter(writer, "IncrementalAlterConfigs", "missing"),
            *add_partitions(writer, "orders", 100),
            *delete_records(writer, "orders", -1),
            *delete_records(reader, "orders", -1),
            *reader.ask("OffsetDelete", group_id="billing", topics=secrets).topics[0].partitions,
        ]:
            assert result.error_code == TOPIC_DENIED.errno, result
        [of_broker] = alter(writer, "AlterConfigs", "", resource_type=4)
        assert of_broker.error_code == errors.ClusterAuthorizationFailedError.errno
        # An id gives no access, and does not reveal its name.
        reader.choose = lambda kind: reader.versions[kind.API_KEY][-1]
        for result in [
            *reader.ask("Metadata", topics=[{"name": None, "topic_id": secret_id}]).topics,
            *reader.fetch("secrets", [0]),
            *delete(reader, topic_id=secret_id),
            reader.produce("secrets", batch(b"")),
        ]:
            assert result.error_code == TOPIC_DENIED.errno and "secrets" not in str(result), result
        of_members = ["JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup", "OffsetDelete"]
        for result in [
            *(writer.ask(name, group_id="billing") for name in of_members),
            *writer.ask("OffsetFetch", groups=[{"group_id": "billing"}]).groups,
            *writer.ask("FindCoordinator", coordinator_keys=["billing"]).coordinators,
            *writer.ask("DescribeGroups", groups=["billing"]).groups,
            *reader.ask("OffsetCommit", group_id="other", topics=orders).topics[0].partitions,
            *reader.ask("DeleteGroups", groups_names=["billing"]).results,
        ]:
            assert result.error_code == GROUP_DENIED.errno, result


def check_audit(grid):
    """Deletions of records are audited, but those of Kafka Streams don't displace the other entries."""
    grid.output("topic", "create", "app-repartition", REASON)
    with connect(grid, "operator") as operator:
        for topic in 4 * ["orders", "app-repartition"]:
            assert delete_records(operator, topic, -1)[0].error_code == 0
    entries = [line for line in grid.output("audit", "list").splitlines() if "delete records" in line]
    assert all("token:operator" in entry for entry in entries), entries
    assert [sum(name in entry for entry in entries) for name in ["orders/0", "repartition/0"]] == [4, 2]


def check_lifetimes(grid):
    """A session lasts as long as its token, and continues with a new token of the same identity."""
    with connect(grid) as client:
        assert authenticate(client, "reader").session_lifetime_ms == 0
    with connect(grid) as client:
        for seconds in [600, 7_200]:
            assert 0 <= seconds - authenticate(client, jwt(seconds)).session_lifetime_ms / 1_000 < SECONDS_MAX
        # 0 would stand for no limit, and the Java client overflows at 292 years.
        assert authenticate(client, jwt(-1)).session_lifetime_ms == 1_000
        assert 0 < authenticate(client, jwt(2**40)).session_lifetime_ms < 2**31
        assert client.produce("sessions", batch(b"")).error_code == 0
        assert authenticate(client, jwt(600, "bob")).error_code == errors.SaslAuthenticationFailedError.errno
        assert client.is_closed()
    with connect(grid, jwt(600)) as client:
        assert authenticate(client, jwt(-600)).error_code == errors.SaslAuthenticationFailedError.errno
        assert client.is_closed()


def authenticate_again(grid):
    """librdkafka authenticates several times on one connection, and loses no record meanwhile."""
    brokers, results = {}, []
    settings = {
        "bootstrap.servers": grid.kafka["extension"],
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(grid.admin / "ca.crt"),
        "sasl.mechanism": "OAUTHBEARER",
        "oauth_cb": lambda _: (jwt(1), time.time() + 50),
        "statistics.interval.ms": 200,
        "stats_cb": lambda text: brokers.update(json.loads(text)["brokers"]),
        "on_delivery": lambda error, _: results.append(error),
    }
    producer = Producer(settings)

    def has_repeated():
        producer.produce("sessions", b"")
        assert producer.flush(SECONDS_MAX) == 0
        producer.poll(0)
        return any(one["req"]["SaslAuthenticate"] >= one["connects"] + 2 for one in brokers.values())

    wait_until("librdkafka authenticates again", has_repeated)
    assert results and not any(results), results
