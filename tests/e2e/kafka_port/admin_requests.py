"""Single requests that change topics."""


def alter(client, request, name, *configs, resource_type=2):
    resource = {"resource_type": resource_type, "resource_name": name, "configs": list(configs)}
    return client.ask(request, resources=[resource]).responses


def add_partitions(client, name, count, **fields):
    return client.ask("CreatePartitions", topics=[{"name": name, "count": count} | fields]).results


def delete_records(client, name, offset, index=0):
    topics = [{"name": name, "partitions": [{"partition_index": index, "offset": offset}]}]
    return client.ask("DeleteRecords", topics=topics, timeout_ms=30_000).topics[0].partitions


def delete(client, name=None, topic_id=None):
    topics = [{"name": name, "topic_id": topic_id}]
    return client.ask("DeleteTopics", topics=topics, timeout_ms=30_000).responses
