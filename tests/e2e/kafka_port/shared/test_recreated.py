"""A topic is deleted and created again while its consumers run. They do what they do with Kafka.

Java (`FetchCollector`) and librdkafka refresh their metadata after UNKNOWN_TOPIC_ID, and keep their position.
Only a position beyond the new end makes them apply `auto.offset.reset`. The stream of @platformatic/kafka
retries with the old id, and then fails.
"""

from kafka_port.clients import finish, start_client
from kafka_port.topics import create_topic, produce_all
from support.grid import REASON

TOPIC = "recreated"
OLD, NEW = [f"old-{number}" for number in range(20)], [f"new-{number}" for number in range(3)]


def create(grid, values):
    create_topic(grid, TOPIC, "--partitions=1")
    assert not produce_all(grid, TOPIC, [{"key": "k", "value": value} for value in values])


def test_running_consumers_notice_that_their_topic_was_created_again(grid):
    create(grid, OLD)
    files, clients = {}, {}
    for library, verb in {"java": "consume", "librdkafka": "follow", "platformatic": "follow"}.items():
        files[library] = grid.folder / f"{TOPIC}-{library}.lines"
        with files[library].open("w") as output:
            clients[library] = start_client(grid, library, verb, TOPIC, f"{TOPIC}-{library}", stdout=output)

    def wait_for_commit(library, values):
        last = f"{values[-1]}\n" + ("" if library == "platformatic" else f"committed 0 {len(values)}\n")
        grid.wait(f"{library} has committed {values[-1]}", lambda: last in files[library].read_text())

    def delivered(library):
        return [word for word in files[library].read_text().split() if word in OLD + NEW]

    for library in clients:
        wait_for_commit(library, OLD)
    grid.output("topic", "delete", TOPIC, REASON)
    create(grid, NEW)
    wait_for_commit("java", NEW)
    # librdkafka sends no commit until it passes the offset that it committed for the old topic.
    grid.wait("librdkafka reads the new topic", lambda: NEW[-1] in delivered("librdkafka"))
    for library in ["java", "librdkafka"]:
        finish(clients[library])
        assert delivered(library) == OLD + NEW, (library, delivered(library))
    finish(clients["platformatic"])
    assert files["platformatic"].read_text().split() == [*OLD, "UNKNOWN_TOPIC_ID"]
    # The group's offset was deleted with the topic.
    restarted = finish(start_client(grid, "platformatic", "drain", TOPIC, f"{TOPIC}-platformatic", len(NEW)))
    assert [line.split()[-1] for line in restarted.splitlines()] == NEW, restarted
