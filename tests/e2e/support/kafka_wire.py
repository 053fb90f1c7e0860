"""Single requests, encoded by kafka-python from Kafka's own schemas, and so independently of AFDG."""

import contextlib
import itertools
import socket

from kafka.protocol import admin, consumer, metadata, producer, sasl
from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

from support.waiting import SECONDS_MAX

CLASSES = vars(admin) | vars(consumer) | vars(metadata) | vars(producer) | vars(sasl)
FIRST_TIME_MS = 1_000
# Later versions of these requests have the ids of topics instead of their names.
LAST_WITH_NAMES = {producer.ProduceRequest: 12, consumer.FetchRequest: 12}


class Connection(contextlib.AbstractContextManager):
    """Sends each request in the version that `choose` returns for its class.

    The default is the newest version that names topics. Later ones use the ids that `Metadata` has returned.
    """

    def __init__(self, address, choose=None, tls=None):
        self.socket = socket.create_connection(tuple(address.split(":")), SECONDS_MAX)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.input, self.ids, self.waiting = (self.socket.makefile("rb"), itertools.count(), [])
        self.choose, self.topic_ids = lambda _: 0, {}
        apis = self.ask("ApiVersions").api_keys
        self.versions = {api.api_key: range(api.min_version, api.max_version + 1) for api in apis}
        self.choose = choose or (lambda kind: LAST_WITH_NAMES.get(kind, self.versions[kind.API_KEY][-1]))

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()

    def encode(self, name, **fields):
        """Returns a frame, and expects its response."""
        kind, number = CLASSES[f"{name}Request"], next(self.ids)
        request, version = build(kind, fields), self.choose(kind)
        request.API_VERSION = version
        if version > LAST_WITH_NAMES.get(kind, version):
            for topic in request.topics if name == "Fetch" else request.topic_data:
                topic.topic_id = (
                    topic.topic_id or self.topic_ids[topic.topic if name == "Fetch" else topic.name]
                )
        request.with_header(correlation_id=number)
        if fields.get("acks") != 0:
            self.waiting.append((name, version, number))
        return bytes(request.encode(header=True, framed=True))

    def send(self, name, **fields):
        self.socket.sendall(self.encode(name, **fields))

    def receive(self):
        """Returns the next response. It must encode to the same bytes, so that none are missing or extra."""
        name, version, number = self.waiting.pop(0)
        frame = self.input.read(int.from_bytes(self.input.read(4), "big"))
        if not frame:
            raise ConnectionError(f"no response to version {version} of {name}")
        response = CLASSES[f"{name}Response"].decode(frame, version=version, header=True)
        response.with_header(correlation_id=number)
        assert response.encode(header=True) == frame, f"version {version} of {name}: {frame[:200]}"
        if name == "Metadata":
            self.topic_ids |= {topic.name: topic.topic_id for topic in response.topics if topic.topic_id}
        return response

    def ask(self, name, **fields):
        self.send(name, **fields)
        return self.receive()

    def produce(self, topic, records, **options):
        return produced(self.ask("Produce", **produce_fields(topic, records, **options)))

    def fetch(self, topic, offsets, **fields):
        return self.ask("Fetch", **fetch_fields(topic, offsets) | fields).responses[0].partitions

    def topic_id(self, topic):
        """Asks for the id of a topic, whichever versions the other requests have."""
        choose, self.choose = self.choose, lambda kind: self.versions[kind.API_KEY][-1]
        self.ask("Metadata", topics=[{"name": topic}])
        self.choose = choose
        return self.topic_ids[topic]

    def is_closed(self):
        """Waits until the server closes the connection or sends something."""
        with contextlib.suppress(ConnectionError):
            return not self.input.read(1)
        return True


def build(kind, fields):
    """Converts nested dictionaries to kafka-python's classes."""

    def convert(field, value):
        if isinstance(value, dict):
            return build(field.data_class, value)
        return [build(field.data_class, one) for one in value] if value and field.is_struct_array() else value

    return kind(**{name: convert(kind.fields[name], value) for name, value in fields.items()})


def produce_fields(topic, records, index=0, acks=-1):
    data = [{"name": topic, "partition_data": [{"index": index, "records": records}]}]
    return {"acks": acks, "timeout_ms": 30_000, "topic_data": data}


def produced(response):
    return response.responses[0].partition_responses[0]


def fetch_fields(topic, offsets):
    """`offsets` has one offset for each partition from 0 on."""
    limit = {"partition_max_bytes": 1 << 20}
    partitions = [{"partition": index, "fetch_offset": at} | limit for index, at in enumerate(offsets)]
    return {"min_bytes": 1, "topics": [{"topic": topic, "partitions": partitions}]}


def batch(*contents, producer_id=-1, sequence=-1, codec=0):
    epoch = min(producer_id, 0)
    builder = DefaultRecordBatchBuilder(2, codec, False, producer_id, epoch, sequence, 1 << 30)
    for offset, value in enumerate(contents):
        builder.append(offset, FIRST_TIME_MS + offset, None, value, [])
    return bytes(builder.build())


def values(partition):
    return [record.value for one in MemoryRecords(bytes(partition.records)) for record in one]
