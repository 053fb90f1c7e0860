"""After the deletion of an agent, no command returns its data, and its bytes leave the nodes' files."""

import json
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import programs
from support.grid import NODES, REASON, SERVERS, Grid
from support.updates import UPGRADE
from workers.client import in_parallel
from workers.project import Project

CUSTOMER, GUEST, DESK = (f"python.v1.{name}" for name in ["Customer", "Guest", "Desk"])


def create_grid(afdg: Path, scratch: Path) -> Grid:
    project = Project(afdg, scratch / "project", "customers.py")
    project.write_proto()

    def has_types(grid: Grid) -> bool:
        return DESK in grid.execute("type", "list").stdout

    return Grid(
        afdg, regions=2, node_flags=["--workers=1", *project.flags], is_ready=has_types, pause_seconds=0.1
    )


@pytest.fixture
def grid(afdg: Path, scratch: Path) -> Iterator[Grid]:
    with create_grid(afdg, scratch) as grid:
        grid.wait_for_newest_format()
        yield grid
        grid.check_logs()


class Person:
    """An agent with a marker that nothing else contains."""

    def __init__(self, grid: Grid, agent: str) -> None:
        self.grid, self.agent, self.marker = grid, agent, f"m{secrets.token_hex(12)}"
        self.request = json.dumps({"text": self.marker})
        self.keys: list[str] = []

    def message(self, command: str, method: str, request: str = "") -> list[str]:
        """Returns the arguments of a message whose idempotency key is its command and its method."""
        key = f"{command}-{method}"
        self.keys += [] if key in self.keys else [key]
        return [command, self.agent, method, request or self.request, f"--idempotency-key={key}"]

    def attach(self, key: str) -> list[str]:
        return ["attach", self.agent, key.partition("-")[2], f"--idempotency-key={key}"]

    def write(self) -> None:
        self.grid.repeat(*self.message("call", "Set"))
        self.grid.output(*self.message("send", "Set"))
        self.grid.output(*self.message("call", "Work"))
        self.grid.fails(*self.message("call", "Refuse"), saying=self.marker)

    def leave_unfinished(self) -> None:
        self.grid.output(*self.message("call", "Remind"))
        self.grid.output(*self.message("send", "Work", json.dumps({"text": self.marker, "seconds": 3_600})))
        self.grid.output(*self.message("send", "Fail"))
        self.grid.lines("dead-letter", "list", f"--agent={self.agent}", until=bool)
        self.grid.lines("message", "list", f"--agent={self.agent}", "--state=waiting", until=bool)

    def leaks(self) -> list[str]:
        """Returns the commands that show the marker."""
        agent, agent_type = self.agent, self.agent.partition("/")[0]
        commands = [
            ["agent", "inspect", agent],
            ["agent", "history", agent],
            ["agent", "logs", agent],
            ["agent", "list", f"--type={CUSTOMER}", "--where", f"name = {self.marker}"],
            ["errors", f"--type={agent_type}"],
            ["dead-letter", "list", f"--agent={agent}"],
            ["message", "list", f"--agent={agent}"],
            ["message", "history", f"--agent={agent}", "--full"],
            *([*self.attach(key), "--timeout=1s"] for key in self.keys),
            *(["message", "describe", f"--agent={agent}", f"--idempotency-key={key}"] for key in self.keys),
            self.message("call", "Set"),
            self.message("call", "Refuse"),
        ]
        found = []
        for command in commands:
            done = self.grid.execute(*command, "-ojson")
            assert done.returncode != 2, done
            found += [" ".join(command)] if self.marker in done.stdout + done.stderr else []
        return found

    def files(self) -> set[str]:
        """Returns the servers with a file that contains the marker."""
        return {name for name in SERVERS if contains(self.grid.folder / name, self.marker.encode())}


def contains(folder: Path, marker: bytes) -> bool:
    try:
        return any(marker in file.read_bytes() for file in folder.rglob("*") if file.is_file())
    except FileNotFoundError:
        # The server has replaced a file meanwhile.
        return contains(folder, marker)


def wait_for_promise(grid: Grid, agent: str) -> str:
    described = grid.answer("agent", "describe", agent, until=lambda found: found["promises"])
    return str(described["promises"][0]["id"])


def test_each_kind_of_deletion_hides_everything_and_a_purge_removes_the_bytes(grid: Grid) -> None:
    kept, *deleted = people = [Person(grid, f"{CUSTOMER}/{key}") for key in ["kept", "ann", "bob", "cleo"]]
    in_parallel(Person.write, people)
    in_parallel(Person.leave_unfinished, people)
    # Moves the rows from memory into the files.
    grid.output("cluster", "purge", REASON)
    assert all(person.files() == set(NODES) for person in people)

    ann, bob, cleo = deleted
    grid.output("agent", "delete", ann.agent, REASON)
    assert "goodbye" in grid.output(*bob.message("call", "Leave", json.dumps({"password": bob.marker})))
    grid.output("call", f"{DESK}/front", "Close", '{"key":"cleo"}')
    guest = Person(grid, f"{GUEST}/dan")
    guest.write()
    grid.lines("agent", "list", f"--type={GUEST}", until=lambda agents: not agents)
    deleted.append(guest)

    assert in_parallel(Person.leaks, deleted) == [[], [], [], []]
    shown = "\n".join(kept.leaks())
    commands = "inspect, agent history, logs, errors, dead-letter, message history, attach, describe"
    assert all(command in shown for command in commands.split(", ")), shown

    for person in deleted:
        grid.fails(*person.message("call", "Set"), saying="REPLY_ERASED")
        grid.fails(*person.message("call", "Refuse"), saying="NO")
        grid.output(*person.message("send", "Set"))
        assert grid.json("call", person.agent, "Count").get("value", 0) in (0, "0")
    assert "goodbye" in grid.output(*bob.attach("call-Leave"))
    [letter] = grid.lines("dead-letter", "list", f"--agent={ann.agent}")
    assert (letter["method"], letter["reason"]) == ("Fail", "REPLY_ERASED")

    grid.kill("node-3")
    grid.wait("the node counts as down", lambda: not grid.status().get("healthy", True))
    done = grid.execute("cluster", "purge", REASON)
    assert done.returncode == 1 and done.stdout.startswith(
        "node-3 may still have deleted data: it is down"
    ), done
    assert ann.files() == {"node-3"}
    grid.start("node-3")
    assert "has left the files" in grid.repeat("cluster", "purge", REASON)
    assert [person.files() for person in deleted] == [set()] * 4 and kept.files() == set(NODES)
    assert "purge deleted data from 3 nodes" in grid.output("audit", "list", "-ojson")

    grid.kill(*SERVERS)
    grid.start_and_wait(*SERVERS)
    assert kept.marker in grid.repeat(*kept.attach("call-Set"))
    grid.fails(*ann.message("call", "Set"), saying="REPLY_ERASED")


def test_a_purge_removes_the_records_of_a_deleted_key_and_of_a_deleted_topic(grid: Grid) -> None:
    kept, ann = people = [Person(grid, f"{CUSTOMER}/{key}") for key in ["kept", "ann"]]
    hasty = ["--compact-after=1s", "--compact-within=2s"]
    grid.output("topic", "create", "people", "--partitions=1", "--compact", *hasty, REASON)
    for person in people:
        grid.output("topic", "publish", "people", f"--key={person.agent}", person.request)
    grid.output("topic", "publish", "people", "--tombstone", ann.agent)
    grid.lines("topic", "read", "people", until=lambda records: len(records) == 2)
    grid.output("cluster", "purge", REASON)
    assert (ann.files(), kept.files()) == (set(), set(NODES))

    bob = Person(grid, f"{CUSTOMER}/bob")
    grid.output("topic", "create", "visits", "--partitions=1", REASON)
    grid.output("topic", "publish", "visits", bob.request)
    for topic in ["people", "visits"]:
        grid.output("topic", "delete", topic, REASON)
    grid.output("cluster", "purge", REASON)
    assert not kept.files() and not bob.files()


def test_a_turn_that_runs_again_gets_the_answer_of_a_deleted_agent_or_is_stuck(grid: Grid) -> None:
    def begin(key: str) -> None:
        desk = f"{DESK}/{key}"
        greet = ["call", desk, "Greet", json.dumps({"key": key}), "--idempotency-key=greet"]
        grid.spawn(key, grid.command(*greet, "--timeout=80s"))
        wait_for_promise(grid, desk)
        grid.output("agent", "delete", f"{CUSTOMER}/{key}", REASON)

    begin("purged")
    grid.output("cluster", "purge", REASON)
    begin("deleted")
    grid.kill("purged", "deleted", *NODES)
    grid.start_and_wait(*NODES)

    [stuck] = grid.lines("stuck-turn", "list", until=bool)
    assert (stuck["agent"], stuck["reason"]) == (f"{DESK}/purged", "REPLY_ERASED")
    grid.repeat("complete", wait_for_promise(grid, f"{DESK}/deleted"), '"go"')
    greeted = grid.json("attach", f"{DESK}/deleted", "Greet", "--idempotency-key=greet")
    assert int(greeted["value"]) == len("a name")
    assert grid.lines("agent", "list", f"--type={CUSTOMER}") == []


def test_data_from_before_the_upgrade_keeps_its_random_numbers_and_can_be_erased(
    afdg: Path, scratch: Path
) -> None:
    inviter = f"{CUSTOMER}/inviter"
    with create_grid(programs.imitate_earlier(afdg, scratch), scratch) as grid:
        grid.answer("status", until=lambda status: status["format_version"] == 20)
        ann, bob = people = [Person(grid, f"{CUSTOMER}/{key}") for key in ["ann", "bob"]]
        in_parallel(Person.write, people)
        grid.output("agent", "delete", ann.agent, REASON)
        grid.fails("cluster", "purge", REASON, saying="afdg cluster upgrade")
        grid.output("send", inviter, "Invite", "--idempotency-key=invite")
        promise = wait_for_promise(grid, inviter)

        grid.kill(*SERVERS)
        for command in grid.commands.values():
            command[0] = afdg
        grid.start_and_wait(*SERVERS)
        grid.repeat(*UPGRADE)
        grid.repeat("cluster", "purge", REASON)
        assert bob.marker in grid.repeat(*bob.attach("call-Set"))

        grid.repeat("complete", promise, '"yes"')
        code = grid.json("attach", inviter, "Invite", "--idempotency-key=invite")["value"]
        assert code in grid.output("agent", "inspect", inviter, "-ojson")

        for person in people:
            grid.output("agent", "delete", person.agent, REASON)
        assert in_parallel(Person.leaks, people) == [[], []]
        grid.output("cluster", "purge", REASON)
        assert not ann.files() and not bob.files()


@pytest.mark.release
def test_the_bytes_leave_the_files_without_a_command(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg, scratch)
    grid.configure(*NODES, checkpoints={"purge_every_s": 5})
    with grid:
        grid.wait_for_newest_format()
        grid.output("cluster", "set", "ids_kept_s=60", "router_ids_kept_s=10", REASON)
        kept, ann = people = [Person(grid, f"{CUSTOMER}/{key}") for key in ["kept", "ann"]]
        in_parallel(Person.write, people)
        grid.wait("all nodes have the bytes", lambda: ann.files() == set(NODES))
        grid.kill("node-3")
        grid.repeat("agent", "delete", ann.agent, REASON)
        grid.wait("the bytes are gone", lambda: ann.files() == {"node-3"}, seconds=180, pause_seconds=1)
        grid.start_and_wait("node-3")
        grid.wait("the bytes have left the last node", lambda: not ann.files(), seconds=60, pause_seconds=1)
        assert kept.files() == set(NODES)
        for node in NODES:
            grid.wait(f"{node} reports it", lambda n=node: grid.metrics(n)["afdg_purge_age_seconds"] < 30)
