"""Idempotent producers and group members of three Kafka libraries, behind one interface."""

import asyncio
import threading
from collections.abc import Coroutine
from typing import Any

import aiokafka
import confluent_kafka
import kafka

from support.waiting import SECONDS_MAX

POLL_MS = 100


class Librdkafka:
    name = "librdkafka"

    def __init__(self, broker: str, topic: str) -> None:
        self.topic = topic
        common = {"bootstrap.servers": broker, "reconnect.backoff.max.ms": 500}
        self.producer = confluent_kafka.Producer(common | {"enable.idempotence": True})
        self.consumer = confluent_kafka.Consumer(common | {"group.id": self.name})
        self.consumer.subscribe([topic])

    def send(self, value: str) -> None:
        errors: list[object] = []
        self.producer.produce(self.topic, value, on_delivery=lambda error, _: errors.append(error))
        self.producer.flush(SECONDS_MAX)
        assert errors == [None], errors

    def poll(self) -> list[str]:
        records = self.consumer.consume(100, POLL_MS / 1_000)
        return [record.value().decode() for record in records if not record.error()]

    def close(self) -> None:
        self.consumer.close()


class KafkaPython:
    name = "kafka-python"

    def __init__(self, broker: str, topic: str) -> None:
        self.topic = topic
        common = {"bootstrap_servers": broker, "reconnect_backoff_max_ms": 500}
        self.producer = kafka.KafkaProducer(enable_idempotence=True, acks="all", **common)
        self.consumer = kafka.KafkaConsumer(topic, group_id=self.name, **common)

    def send(self, value: str) -> None:
        self.producer.send(self.topic, value.encode()).get(SECONDS_MAX)

    def poll(self) -> list[str]:
        return [record.value.decode() for batch in self.consumer.poll(POLL_MS).values() for record in batch]

    def close(self) -> None:
        self.producer.close()
        self.consumer.close()


class Aiokafka:
    name = "aiokafka"

    def __init__(self, broker: str, topic: str) -> None:
        self.topic, self.loop = topic, asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        self.run(self.start(broker))

    async def start(self, broker: str) -> None:
        self.producer = aiokafka.AIOKafkaProducer(bootstrap_servers=broker, enable_idempotence=True)
        self.consumer = aiokafka.AIOKafkaConsumer(self.topic, bootstrap_servers=broker, group_id=self.name)
        await asyncio.gather(self.producer.start(), self.consumer.start())

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(SECONDS_MAX)

    def send(self, value: str) -> None:
        self.run(self.producer.send_and_wait(self.topic, value.encode()))

    def poll(self) -> list[str]:
        batches = self.run(self.consumer.getmany(timeout_ms=POLL_MS))
        return [record.value.decode() for batch in batches.values() for record in batch]

    def close(self) -> None:
        self.run(self.producer.stop())
        self.run(self.consumer.stop())


Client = Librdkafka | KafkaPython | Aiokafka
LIBRARIES: list[type[Client]] = [Librdkafka, KafkaPython, Aiokafka]
