"""Topics with unmodified Kafka software. The name `kafka` belongs to kafka-python."""
