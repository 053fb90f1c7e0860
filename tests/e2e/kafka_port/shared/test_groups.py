"""An operator pauses, seeks and resumes groups whose consumers keep running."""

from kafka_port.grid import wait_for_metric
from kafka_port.group import Group
from kafka_port.topics import create_topic, produce_all
from support.grid import REASON

TOPIC, PARTITIONS = "paused", 6
# In each partition: the records before the pause, those during it, and the target of the seek.
BEFORE, DURING, TARGET = 10, 5, 4
COOPERATIVE = {
    "java": "org.apache.kafka.clients.consumer.CooperativeStickyAssignor",
    "librdkafka": "cooperative-sticky",
}


def publish(grid, offsets):
    numbers = range(offsets.start * PARTITIONS, offsets.stop * PARTITIONS)
    assert not produce_all(
        grid, TOPIC, ({"partition": n % PARTITIONS, "value": f"test {n}"} for n in numbers)
    )


def wait_for_state(group, state):
    def is_reached():
        if not group.grid.run("group", "describe", group.name):
            return False
        found = group.grid.answer("group", "describe", group.name)
        owners = {position["member_id"] for position in found["positions"]} - {None}
        return found["state"] == state and len(owners) == (len(group.members) if state == "stable" else 0)

    group.wait(f"the group is {state}", is_reached)


def pause(group):
    group.wait("all records are committed", lambda: group.committed.total() == BEFORE * PARTITIONS)
    refused = group.grid.execute("group", "seek", group.name, TOPIC, "--to=end", REASON)
    assert "afdg group pause" in refused.stderr, refused
    group.grid.output("group", "pause", group.name, REASON)
    wait_for_state(group, "paused")
    # A consumer applies its assignment a moment after the group has sent it.
    group.wait("no consumer has partitions", lambda: not any(group.assigned.values()))


def seek_and_resume(group):
    grid = group.grid
    group.wait("seek", lambda: grid.run("group", "seek", group.name, TOPIC, f"--to={TARGET}", REASON))
    lag = (BEFORE + DURING - TARGET) * PARTITIONS
    assert grid.answer("group", "describe", group.name)["lag"] == lag
    wait_for_metric(grid, "afdg_group_lag_records", f'group="{group.name}"', lag)
    group.read_reports()
    assert set(group.delivered.values()) == {BEFORE}, f"{group.name} got records during its pause"
    group.redelivered = 0
    group.committed.subtract(dict.fromkeys(range(PARTITIONS), BEFORE - TARGET))
    grid.output("group", "resume", group.name, REASON)


def test_consumers_stop_during_a_pause_and_continue_where_a_seek_says(grid, full):
    create_topic(grid, TOPIC, f"--partitions={PARTITIONS}")
    groups = [Group(grid, TOPIC, "eager")]
    for library, through in zip(["java", "librdkafka", "kafka-python"], grid.kafka, strict=True):
        groups[0].join(library, through)
    for library in COOPERATIVE if full else ["librdkafka"]:
        groups.append(Group(grid, TOPIC, f"cooperative-{library}"))
        assignor = f"partition.assignment.strategy={COOPERATIVE[library]}"
        groups[-1].join(library, "extension-2", assignor, "group.instance.id=static")
    for group in groups:
        wait_for_state(group, "stable")
    publish(grid, range(BEFORE))
    for group in groups:
        pause(group)
    publish(grid, range(BEFORE, BEFORE + DURING))
    for group in groups:
        seek_and_resume(group)
    for group in groups:
        group.finish({"test": (BEFORE + DURING) * PARTITIONS})
        assert group.redelivered == (BEFORE - TARGET) * PARTITIONS, (group.name, group.redelivered)
    print(f"{len(groups)} groups got nothing while paused, and continued at the new offsets")
