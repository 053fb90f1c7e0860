"""The clients for Node, which share no code with Java's or librdkafka. Their verbs assert the results.

tour                          Creates the topic, publishes, reads in a group, changes the topic, deletes both.
refresh COUNT                 kafkajs: waits until the brokers name the same leaders. Then passes records
                              through all partitions until the running consumer has requested metadata COUNT
                              times. All must arrive. Prints the longest delay in milliseconds, which
                              depends on the machine's load and is not asserted.
follow GROUP                  platformatic: prints values until the topic's id is unknown.
"""

from kafka_port.clients import NODE_LIBRARIES, finish, start_client
from kafka_port.topics import create_topic


def test_kafkajs_and_platformatic_publish_read_in_groups_and_manage_topics(grid, full):
    create_topic(grid, "refreshed", "--partitions=6")
    refresh = start_client(grid, "kafkajs", "refresh", "refreshed", 15 if full else 3)
    for tour in [start_client(grid, library, "tour", f"toured-by-{library}") for library in NODE_LIBRARIES]:
        finish(tour)
    grid.wait("the topics are deleted", lambda: "toured-by" not in grid.output("topic", "list"))
    print(f"both tours are complete; refreshes delayed kafkajs by at most {int(finish(refresh))} ms")
