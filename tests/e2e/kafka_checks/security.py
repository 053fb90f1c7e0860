"""TLS, SASL and access rules on the Kafka port, on a separate grid."""

import contextlib
import hashlib
import ssl
import struct

import kafka
from confluent_kafka import Producer
from kafka import errors
from kafka_checks.grid import REASON
from kafka_checks.wire import Connection, batch
from local_grid import SECONDS_MAX, LocalGrid, wait_until

RULES = [
    "cert:admin admin",
    "token:writer publish orders",
    "token:reader read orders",
    "token:reader join billing",
    "token:leaver read orders",
]
TOPIC_DENIED, GROUP_DENIED = (errors.TopicAuthorizationFailedError, errors.GroupAuthorizationFailedError)


def check(shared):
    """Certificates, tokens and access rules apply to Kafka clients."""
    grid = LocalGrid(shared.afdg, kafka=True, regions=1)
    accept_tokens(grid, "writer", "reader", "leaver")
    with grid:
        wait_until("a topic is created", lambda: grid.run("topic", "create", "secrets", REASON))
        for rule in RULES:
            grid.output("rule", "add", *rule.split(), REASON)
        # The extension has the rules once it knows this topic.
        grid.output("topic", "create", "orders", REASON)
        with connect(grid, "leaver") as leaver:
            assert can_read(leaver)
            accept_tokens(grid, "writer", "reader")
            use_stock_clients(grid)
            check_strangers(grid)
            check_rules(grid)
            wait_until("a revoked token ends its connection", lambda: not can_read(leaver))
    return "certificates, PLAIN, OAUTHBEARER, rules and revocation"


def accept_tokens(grid, *names):
    """Each token equals its name."""
    new = grid.folder / "tokens.new"
    new.write_text("".join(f"{name} {hashlib.sha256(name.encode()).hexdigest()}\n" for name in names))
    new.replace(grid.folder / "tokens")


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


def check_rules(grid):
    with connect(grid, "reader") as reader, connect(grid, "writer") as writer:
        assert [topic.name for topic in reader.ask("Metadata", topics=None).topics] == ["orders"]
        assert reader.ask("ListGroups").groups and not writer.ask("ListGroups").groups
        secrets, orders = ([{"name": name, "partitions": [{}]}] for name in ["secrets", "orders"])
        new = {"name": "new", "num_partitions": 1, "replication_factor": 1}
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
            *writer.ask("DeleteTopics", topic_names=["orders"]).responses,
        ]:
            assert result.error_code == TOPIC_DENIED.errno, result
        of_members = ["JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup", "OffsetFetch"]
        for result in [
            *(writer.ask(name, group_id="billing") for name in of_members),
            writer.ask("FindCoordinator", key="billing"),
            *writer.ask("DescribeGroups", groups=["billing"]).groups,
            *reader.ask("OffsetCommit", group_id="other", topics=orders).topics[0].partitions,
            *reader.ask("DeleteGroups", groups_names=["billing"]).results,
        ]:
            assert result.error_code == GROUP_DENIED.errno, result
