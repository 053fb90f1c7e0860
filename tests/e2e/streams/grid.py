"""A local grid with default settings that hosts examples/retail."""

import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

from shifts.grid import REASON, ShiftGrid
from support.grid import SECONDS_MAX, SERVERS, wait_until

CUSTOMER, SPENDING, SHIPPING, MONTH, STOCK = (
    f"retail.v1.{name}" for name in ["Customer", "Spending", "Shipping", "Month", "Stock"]
)
# It is configured, but does not start with the grid.
SPARE_NODE = "node-spare"
EXAMPLE = "--example=retail"
PUBLISH = ["topic", "publish", "purchases", "--key-separator=\t"]
# The subscriptions of the example, without that of STOCK, which waits for Debezium's topic.
SUBSCRIPTIONS = 5
POLL_SECONDS = 0.1


class RetailGrid(ShiftGrid):
    """Commands that run in the background are in `running`, like the servers."""

    def __init__(self, afdg: Path, servers: list[str] = SERVERS, regions: int | None = None) -> None:
        super().__init__(afdg, [*servers, SPARE_NODE], regions)
        for name, command in self.commands.items():
            if name.startswith("node"):
                command.append(EXAMPLE)
        self.spare_command = self.commands.pop(SPARE_NODE)

    def spawn(self, name: str, *arguments: str | Path, **options: Any) -> subprocess.Popen[str]:
        """Starts `afdg ARGUMENTS`. `options` are those of `subprocess.Popen`."""
        command = [self.afdg, *arguments, "--endpoint", self.listen["extension"]]
        # A killed command can't delete its temporary files.
        variables = os.environ | {"TMPDIR": str(self.folder)}
        with (self.folder / f"{name}.log").open("a") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log} | options
            self.running[name] = subprocess.Popen(command, env=variables, text=True, **options)
        return self.running[name]

    def finish(self, name: str) -> None:
        """Waits for a command, which must succeed."""
        code = self.running[name].wait(SECONDS_MAX)
        del self.running[name]
        assert code == 0, f"{name} has exited with {code}: {self.log(name)}"

    def wait(self, what: str, condition: Callable[[], object], pause_seconds: float = POLL_SECONDS) -> None:
        """Waits for a condition, but fails as soon as a server or a command has failed."""

        def check() -> object:
            for name, process in self.running.items():
                assert not process.poll(), f"{name} has exited with {process.returncode} before: {what}"
            return condition()

        wait_until(what, check, pause_seconds=pause_seconds)

    def answer(self, *arguments: str | Path, until: Callable[[Any], object] = lambda _: True) -> Any:
        """Repeats a command until it succeeds with an accepted result, which is one JSON value."""
        return self._repeat(arguments, json.loads, until)

    def lines(self, *arguments: str | Path, until: Callable[[Any], object] = lambda _: True) -> list[Any]:
        """Like `answer`, for a command that prints a JSON value per line."""
        return self._repeat(arguments, json_lines, until)

    def _repeat(self, arguments: tuple[Any, ...], parse: Callable[[str], Any], until: Any) -> Any:
        done = result = None

        def succeeds() -> object:
            nonlocal done, result
            done = self.execute(*arguments, "-ojson")
            return done.returncode == 0 and until(result := parse(done.stdout))

        try:
            self.wait(f"the expected result of {arguments}", succeeds)
        except TimeoutError as error:
            error.add_note(done.stdout[-4_000:] + done.stderr)
            raise
        return result

    def publish(self, lines: list[str], *options: str) -> None:
        process = self.spawn("publish", *PUBLISH, *options, stdin=subprocess.PIPE)
        process.communicate("".join(f"{line}\n" for line in lines), SECONDS_MAX)
        self.finish("publish")

    def import_agent(self, agent: str, **entities: list[Any]) -> None:
        file = self.folder / "agent.jsonl"
        file.write_text(json.dumps({"agent": agent, "entities": entities}) + "\n")
        self.output("agent", "import", file, "--replace", REASON)

    def values(self, agent_type: str, entity: str, *options: str | Path) -> dict[str, Any]:
        """Returns the last item of an entity, by the agent's key."""
        agents = json_lines(self.output("agent", "export", "--type", agent_type, *options))
        return {agent["agent"].partition("/")[2]: agent["entities"][entity][-1] for agent in agents}

    def subscription(self, agent_type: str) -> Any:
        [found] = self.lines("subscription", "list", "--type", agent_type)
        return found

    def wait_for_declarations(self) -> None:
        def are_running(found: list[Any]) -> bool:
            return sum(one["state"] == "running" and one["is_settled"] for one in found) >= SUBSCRIPTIONS

        self.wait_for_newest_format()
        self.lines("subscription", "list", until=are_running)

    def wait_until_idle(self, *filters: str) -> None:
        """Waits until all records in the topics have had their turns, or are dead letters."""

        def are_idle(found: list[Any]) -> bool:
            existing = [one for one in found if (one["type"], one["state"]) != (STOCK, "waiting")]
            return {(one["state"], one["lag"], one["pending"]) for one in existing} == {("running", 0, 0)}

        # Regions answer at different moments. Only the second listing counts all delivered records.
        for _ in range(2):
            self.lines("subscription", "list", *filters, until=are_idle)

    def wait_for_records(self, topic: str, count: int) -> None:
        def has_records(state: Any) -> bool:
            return sum(partition.get("end_offset", 0) for partition in state["partitions"]) >= count

        self.answer("topic", "describe", topic, until=has_records)


def json_lines(text: str) -> list[Any]:
    return [json.loads(line) for line in text.splitlines()]
