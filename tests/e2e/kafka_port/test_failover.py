"""Producers and consumer groups while servers are killed."""

import contextlib
import functools
import signal

from kafka_port.client import CODECS
from kafka_port.clients import finish, start_client
from kafka_port.grid import is_ready, leader_of, running_grid, wait_until_healthy
from kafka_port.group import FINISH_SECONDS_MAX, Group
from kafka_port.topics import create_topic
from support import forms
from support.kafka_wire import Connection


@forms.short_in_release
def test_two_groups_count_each_value_once_while_leaders_are_killed(afdg, full):
    with running_grid(afdg, full) as grid:
        rate, minimum, rounds = (6_000, 1_000_000, 5) if full else (300, 3_000, 1)
        create_topic(grid, "leaders")
        groups, producers = [], {}
        for library, through in [("java", "extension-2"), ("librdkafka", "extension-3")]:
            groups.append(Group(grid, "leaders", f"counting-{library}"))
            groups[-1].join(library, through)
            producers[library] = start_client(grid, library, "produce", "leaders", rate, minimum)
        regions = rounds * [region["id"] for region in grid.answer("region", "list")]
        for done, region in enumerate(regions):
            for group in groups:
                # This spreads the kills over all records.
                group.wait_for_records(len(producers) * minimum * done // len(regions))
                group.wait_for_progress(len(producers) * len(CODECS))
            killed = leader_of(grid, region)
            grid.kill(killed)
            leader_of(grid, region)
            grid.start(killed)
            wait_until_healthy(grid)
        counts = {
            library: int(finish(producer, FINISH_SECONDS_MAX)) for library, producer in producers.items()
        }
        for group in groups:
            group.finish(counts)
            assert group.redelivered == 0, f"{group.name} got {group.redelivered} records twice"
        sources = " and ".join(f"{count:,} from {library}" for library, count in counts.items())
        print(f"{len(regions)} leaders killed, both groups counted {sources} once")


def named_brokers(address):
    """Returns the ports of some leaders, of some coordinators, and of the controller."""
    with Connection(address) as client:
        found = client.ask("Metadata", topics=[{"name": "spread"}])
        groups = client.ask("FindCoordinator", coordinator_keys=[f"g{number}" for number in range(64)])
    ports = {broker.node_id: broker.port for broker in found.brokers}
    leaders = [ports[partition.leader_id] for partition in found.topics[0].partitions]
    return leaders, [coordinator.port for coordinator in groups.coordinators], ports[found.controller_id]


def wait_for_agreement(grid, *alive):
    """Waits until these extensions give the same answer, which names all of them and no other."""
    ports = {int(grid.kafka[name].rpartition(":")[2]) for name in alive}

    def agree():
        with contextlib.suppress(ConnectionError):
            first, *others = (named_brokers(grid.kafka[name]) for name in alive)
            leaders, coordinators, controller = first
            return all(one == first for one in others) and {*leaders} == {*coordinators, controller} == ports
        return False

    grid.wait(f"{alive} agree", agree)


def test_brokers_agree(afdg, full):
    """All extensions name the same leaders and coordinators, and only live ones, also without a catalog."""
    with running_grid(afdg, full) as grid:
        create_topic(grid, "spread", "--partitions=64")
        first, second, third = grid.kafka
        wait_for_agreement(grid, first, second, third)
        catalogs = [name for name in grid.running if name.startswith("catalog")]
        grid.kill(*catalogs, third)
        wait_for_agreement(grid, first, second)
        # Both accept connections, but one has no routes, and the other is frozen.
        grid.start(third)
        grid.running[second].send_signal(signal.SIGSTOP)
        try:
            wait_for_agreement(grid, first)
        finally:
            grid.running[second].send_signal(signal.SIGCONT)
        wait_for_agreement(grid, first, second)
        grid.start(*catalogs)
        wait_for_agreement(grid, first, second, third)


@forms.short_in_release
def test_a_group_loses_each_extension_in_turn_and_misses_nothing(afdg, full):
    with running_grid(afdg, full) as grid:
        create_topic(grid, "shared", "--partitions=6")
        members = {"kafka-python": "extension", "java": "extension-2", "librdkafka": "extension-3"}
        group = Group(grid, "shared", "sharing")
        # Once each broker has failed, newer clients keep only their bootstrap addresses. So those need all.
        every = " ".join(members.values())
        for library, through in members.items():
            group.join(library, through if library == "kafka-python" else every)
        producer = start_client(
            grid, "librdkafka", "produce", "shared", 2_000 if full else 200, 0, through=every
        )

        def wait_for_shares(libraries):
            shares = dict.fromkeys(libraries, 6 // len(libraries))
            group.wait(
                f"the partitions are shared as {shares}", lambda: shares.items() <= group.assigned.items()
            )
            group.wait_for_progress(len(CODECS))

        wait_for_shares(members)
        # Each extension leads some partitions or coordinates the group.
        for extension in (3 if full else 1) * list(members.values()):
            grid.kill(extension)
            # Records that were fetched before the kill can't explain two rounds of progress.
            wait_for_shares(members)
            wait_for_shares(members)
            grid.start(extension)
            grid.wait(f"{extension} is ready", functools.partial(is_ready, grid, extension))
        # The others continue from the offsets of a member that leaves.
        finish(group.members.pop())
        wait_for_shares(["kafka-python", "java"])
        count = int(finish(producer))
        group.finish({"librdkafka": count})
        print(
            f"{count:,} records, none missed, {group.redelivered} redelivered before their commit, none after"
        )
