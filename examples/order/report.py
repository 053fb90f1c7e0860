"""Builds a sales report from the events in the topic `orders`, with an ordinary Kafka client.

    pip install confluent-kafka
    python examples/order/report.py [HOST:PORT]

The report is not stored, so each run reads all records that the topic retains.
"""

import collections
import json
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition

TOPIC = "orders"
TIMEOUT_SECONDS = 30
BEST_CUSTOMERS = 5


def read_events(consumer):
    """Yields each order's key and event, until it has reached the end of all partitions."""
    topic = consumer.list_topics(TOPIC, TIMEOUT_SECONDS).topics[TOPIC]
    if topic.error:
        sys.exit(f"can't read '{TOPIC}': {topic.error.str()}; see `afdg topic create`")
    unfinished = set(topic.partitions)
    consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in unfinished])
    while unfinished:
        record = consumer.poll(TIMEOUT_SECONDS)
        if record is None:
            sys.exit(f"no answer for the partitions {sorted(unfinished)}; see `afdg status`")
        if not record.error():
            yield record.key(), json.loads(record.value())
        elif record.error().code() == KafkaError._PARTITION_EOF:
            unfinished.discard(record.partition())
        else:
            raise KafkaException(record.error())


def print_table(orders, column, rows_max=None):
    counts, cents = collections.Counter(), collections.Counter()
    for order in orders:
        counts[order[column]] += 1
        cents[order[column]] += order["cents"]
    print(f"{column.upper():20} {'ORDERS':>8} {'AMOUNT':>15}")
    for name, total in cents.most_common(rows_max):
        print(f"{name:20} {counts[name]:8,} {total // 100:12,}.{total % 100:02}")


def main(address="127.0.0.1:9092"):
    settings = {"group.id": "report", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": address} | settings)
    try:
        # The events of an order arrive in order, so the last one has its current status.
        orders = dict(read_events(consumer)).values()
    except KafkaException as error:
        sys.exit(f"can't read from {address}: {error.args[0].str()}")
    finally:
        consumer.close()
    print_table(orders, "status")
    print()
    print_table([order for order in orders if order["status"] == "PAID"], "customer", BEST_CUSTOMERS)


if __name__ == "__main__":
    main(*sys.argv[1:])
