"""Invalid requests about topics."""

from clients.attack import EXTENSION, INVALID, TOO_LARGE, attack
from support.wire import protobuf

CREATE = "/afdg.admin.v1.Topics/CreateTopic"
PUBLISH, READ, COMMIT = (f"/afdg.v1.Topics/{method}" for method in ("Publish", "Read", "Commit"))
TOPIC = (1, "hostile")
PARTITION = (1, protobuf(TOPIC))
AUDIT = ((4, "mallory"), (5, "attack"))
RECORD = (3, protobuf((2, "value")))
U32, U64 = 2**32 - 1, 2**64 - 1
UNKNOWN_TOPIC = ("NOT_FOUND UNKNOWN_TOPIC",)
OUT_OF_RANGE = ("OFFSET_OUT_OF_RANGE",)


def request(name, path, expected, *fields, more=b""):
    """Registers a request that is sent while the topic exists."""

    @attack(f"topics: {name}", EXTENSION, *expected)
    def _(target):
        target.call(CREATE, protobuf(TOPIC, *AUDIT))
        return target.call(path, protobuf(*fields) + more)


def entity(name):
    return (2, protobuf((1, "counter.v1.Counter/a"), (2, name)))


request("a name that is a path", CREATE, INVALID, (1, "../a"), *AUDIT)
request("a name of 1 MB", CREATE, INVALID, (1, "a" * 10**6), *AUDIT)
request("2^32-1 partitions", CREATE, INVALID, (1, "a"), (2, U32), *AUDIT)
request("a retention of 2^64-1", CREATE, INVALID, (1, "a"), (3, protobuf((1, U64))), *AUDIT)

request("no records", PUBLISH, INVALID, TOPIC)
request("a record that is no protobuf", PUBLISH, INVALID, more=b"\x1a\xe8\x07" + b"\xff" * 1_000)
request("an unknown topic", PUBLISH, UNKNOWN_TOPIC, (1, "unknown"), RECORD)
request("partition 2^32-1", PUBLISH, UNKNOWN_TOPIC, TOPIC, (2, U32), RECORD)
request("500,000 empty records", PUBLISH, TOO_LARGE, TOPIC, more=b"\x1a\0" * 500_000)
request("500,000 empty headers", PUBLISH, INVALID, TOPIC, (3, b"\x1a\0" * 500_000))
request("a value of 1 MiB and a byte", PUBLISH, TOO_LARGE, TOPIC, (3, protobuf((2, bytes(2**20 + 1)))))
request("a negative time", PUBLISH, INVALID, TOPIC, (3, protobuf((4, 2**63))))
request("the last time", PUBLISH, ("OK",), TOPIC, (2, 0), RECORD, (3, protobuf((4, 2**63 - 1))))
for field in (1, U64), (2, 2**16), (3, 2**31):
    request(f"a producer with {field}", PUBLISH, INVALID, TOPIC, RECORD, (4, protobuf(field)))

request("no source", READ, INVALID)
request("offset 2^64-1", READ, OUT_OF_RANGE, PARTITION, (3, U64))
request("time 2^64-1", READ, ("OK",), PARTITION, (4, U64))
request("an unknown edge", READ, INVALID, PARTITION, (5, 9))
request("a group of 10 kB", READ, INVALID, PARTITION, (6, "g" * 10_000))
request("a response of 4 GiB", READ, INVALID, PARTITION, (8, U32))
request("a wait of 49 days", READ, INVALID, PARTITION, (10, U32))
request("topic id 2^64-1", READ, UNKNOWN_TOPIC, PARTITION, (11, U64))
request("index 2^64-1", READ, OUT_OF_RANGE, entity("value"), (3, U64))
request("an entity of 10 kB", READ, INVALID, entity("e" * 10_000))

request("a commit without a group", COMMIT, INVALID, (2, protobuf(TOPIC)))
request("a commit of 2^64-1", COMMIT, INVALID, (1, "g"), (2, protobuf(TOPIC, (3, U64))))
request("500,000 positions", COMMIT, INVALID, (1, "g"), more=b"\x12\0" * 500_000)
