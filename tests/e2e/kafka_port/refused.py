"""A long-lived idempotent producer as a process: `LIBRARY BROKER`. Refused.java and refused.cjs are others.

It sends a record for each line `TOPIC KEY BYTES` of its input without waiting, and prints `KEY ok` or
`KEY ERROR` for each. The key `-` stands for none.
"""

import asyncio
import sys

import aiokafka
import confluent_kafka
import kafka


def parse(line):
    topic, name, size = line.split()
    return (topic, name, {"key": None if name == "-" else name.encode(), "value": int(size) * b"x"})


def report(name, error=None):
    print(name, error or "ok", flush=True)


def with_librdkafka(broker):
    producer = confluent_kafka.Producer({"bootstrap.servers": broker, "enable.idempotence": True})
    for topic, name, record in map(parse, sys.stdin):
        producer.produce(topic, **record, on_delivery=lambda e, _, name=name: report(name, e and e.name()))
        producer.flush()


def with_kafka_python(broker):
    producer = kafka.KafkaProducer(bootstrap_servers=broker, enable_idempotence=True)
    for topic, name, record in map(parse, sys.stdin):
        sent = producer.send(topic, **record)
        sent.add_callback(lambda _, name=name: report(name))
        sent.add_errback(lambda error, name=name: report(name, type(error).__name__))


async def with_aiokafka(broker):
    async def send(topic, name, record):
        try:
            await producer.send_and_wait(topic, **record)
            report(name)
        except aiokafka.errors.KafkaError as error:
            report(name, type(error).__name__)

    producer = aiokafka.AIOKafkaProducer(bootstrap_servers=broker, enable_idempotence=True)
    async with producer, asyncio.TaskGroup() as tasks:
        while line := await asyncio.to_thread(sys.stdin.readline):
            tasks.create_task(send(*parse(line)))


if __name__ == "__main__":
    PRODUCERS = {
        "librdkafka": with_librdkafka,
        "kafka-python": with_kafka_python,
        "aiokafka": lambda broker: asyncio.run(with_aiokafka(broker)),
    }
    PRODUCERS[sys.argv[1]](sys.argv[2])
