"""The clients for Node, which share no code with Java's or librdkafka. Their verbs assert the results.

tour                          Creates the topic, publishes, reads in a group, changes the topic, deletes both.
refresh COUNT                 kafkajs: waits until the brokers name the same leaders. Then passes records
                              through all partitions until the running consumer has requested metadata COUNT
                              times. All must arrive. Prints the longest delay in milliseconds, which
                              depends on the machine's load and is not asserted.
follow GROUP                  platformatic: prints values until the topic's id is unknown.
"""

from kafka_checks.grid import NODE_LIBRARIES, finish


def check(grid):
    """kafkajs and @platformatic/kafka publish, read in groups and manage topics."""
    grid.create_topic("refreshed", "--partitions=6")
    refresh = grid.client("kafkajs", "refresh", "refreshed", 15 if grid.full else 3)
    for tour in [grid.client(library, "tour", f"toured-by-{library}") for library in NODE_LIBRARIES]:
        finish(tour)
    grid.wait("the topics are deleted", lambda: "toured-by" not in grid.output("topic", "list"))
    return f"both tours are complete; refreshes delayed kafkajs by at most {int(finish(refresh))} ms"
