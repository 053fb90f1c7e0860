"""Records that confluent-kafka's serializers have written drive a projection and a query."""

import json
import subprocess
import sys
from datetime import UTC, datetime
from decimal import Decimal

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from support.grid import REASON
from untidy.registry import PASSWORD, USER
from untidy.topics import ask, create, produce, rows, wait_for_delivery

ORDERS, TOPIC = "untidy.v1.Orders", "framed"
AT, AT_TEXT = datetime(2027, 1, 31, 9, tzinfo=UTC), "2027-01-31T09:00:00Z"
AVRO_FIELDS = {
    "total_cents": "long",
    "status": {"type": "enum", "name": "Status", "symbols": ["OPEN", "DONE"]},
    "at": {"type": "long", "logicalType": "timestamp-millis"},
    "price": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}],
    "tags": {"type": "array", "items": "string"},
}
# The numbers of the fields differ from the subscriber's, and the message is not the first of its file.
PROTOS = {
    "status.proto": "enum Status { OPEN = 0; DONE = 1; }",
    "order.proto": """import "status.proto"; import "google/protobuf/timestamp.proto";
        message Other {}
        message Order {
          repeated string tags = 1; string price = 2; google.protobuf.Timestamp at = 3;
          Status status = 4; int64 total_cents = 5;
        }""",
}


def avro(client, **more):
    fields = [{"name": name, "type": kind} for name, kind in (AVRO_FIELDS | more).items()]
    return AvroSerializer(client, json.dumps({"type": "record", "name": "shop.Order", "fields": fields}))


def order_class(folder, monkeypatch):
    for name, text in PROTOS.items():
        (folder / name).write_text(f'syntax = "proto3"; package shop; {text}')
    subprocess.run(
        [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", *PROTOS], cwd=folder, check=True
    )
    monkeypatch.syspath_prepend(folder)
    return __import__("order_pb2").Order


def test_all_three_formats_reach_subscribers_queries_and_readers(grid, registry, scratch, monkeypatch):
    client = SchemaRegistryClient({"url": registry.plain_url, "basic.auth.user.info": f"{USER}:{PASSWORD}"})
    as_key, as_value = (SerializationContext(TOPIC, part) for part in [MessageField.KEY, MessageField.VALUE])
    order, fields = order_class(scratch, monkeypatch), {"status": "DONE", "tags": ["é"]}
    avro_fields = fields | {"at": AT, "price": Decimal("12.50")}
    values = [
        avro(client)(avro_fields | {"total_cents": 1}, as_value),
        JSONSerializer('{"title":"Order"}', client)(
            fields | {"total_cents": 2, "at": AT_TEXT, "price": "12.50"}, as_value
        ),
        ProtobufSerializer(order, client)(order(**fields, total_cents=4, at=AT, price="12.50"), as_value),
    ]
    create(grid, name=TOPIC)
    framed_key = AvroSerializer(client, '"string"')("ann", as_key)
    produce(
        grid, TOPIC, [(key, value) for key, value in zip([framed_key, "ann", "ann"], values, strict=True)]
    )

    wait_for_delivery(grid, ORDERS, TOPIC)
    columns = 'total_cents, status, "at"::timestamp, price::decimal(9,2), tags'
    expected = [("ann", cents, "DONE", "2027-01-31 09:00:00", Decimal("12.50"), ["é"]) for cents in [1, 2, 4]]
    stored = f'(select key, unnest(orders, max_depth := 2) from agents."{ORDERS}")'
    assert rows(grid, f"select key, {columns} from {stored}") == expected
    option = f"--schema-registry={registry.url}"
    assert rows(grid, f"select _key, {columns} from topics.{TOPIC} order by _offset", option) == expected
    read = grid.lines("topic", "read", TOPIC, option)
    assert [(one["key"], one["value"]["total_cents"]) for one in read] == [("ann", 1), ("ann", 2), ("ann", 4)]
    found, warnings = ask(grid, f"select sum(total_cents) from topics.{TOPIC}")
    assert found == [(2,)] and "2 records" in warnings and "--schema-registry" in warnings

    check_outage(
        grid, registry, avro(client, note="string")(avro_fields | {"total_cents": 8, "note": ""}, as_value)
    )
    produce(grid, TOPIC, [("ann", b"\0\0\0\x03\xe7\x02"), ("ann", values[0][:-3]), ("ann", values[0])])
    wait_for_delivery(grid, ORDERS, TOPIC)
    assert rows(grid, f"select list(total_cents) from {stored}") == [([1, 2, 4, 8, 1],)]
    letters = json.dumps(grid.lines("dead-letter", "list", "--type", ORDERS))
    assert "schema 999 is not in the registry" in letters and "does not fit its schema 1" in letters
    found, warnings = ask(grid, f"select sum(total_cents) from topics.{TOPIC}", option)
    assert found == [(16,)] and "2 records" in warnings and "first at offset 4" in warnings
    assert all(PASSWORD not in grid.log(server) for server in grid.commands)
    grid.output("topic", "delete", TOPIC, REASON)


def check_outage(grid, registry, value):
    """A record with a new schema waits for the registry, visibly."""
    registry.is_down = True
    try:
        produce(grid, TOPIC, [("ann", value)])
        grid.repeat("subscription", "describe", ORDERS, TOPIC, "-ojson", until=lambda text: "503" in text)
        grid.fails("topic", "read", TOPIC, f"--schema-registry={registry.url}", saying="can't get the schema")
        assert grid.lines("dead-letter", "list", "--type", ORDERS) == []
    finally:
        registry.is_down = False
    wait_for_delivery(grid, ORDERS, TOPIC)
