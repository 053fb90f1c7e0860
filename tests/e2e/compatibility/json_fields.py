"""Lists the fields that commands print with `-o json`, by running each command on a grid with data."""

import contextlib
import functools
import itertools
import json
from collections.abc import Callable, Iterator
from typing import Any

from compatibility.grid import REASON, TIMEOUT, ask, connect_kafka, json_values, tell
from compatibility.programs import execute
from support.grid import Grid

# Commands with `-o json` that are not run here, each with the reason. Any other such command fails the check.
NOT_RUN: dict[str, str] = {
    "afdg agent events": "no agent of the tests is event-sourced",
    "afdg agent logs": "no handler of the tests logs",
    **{
        f"afdg subscription {verb}": "no agent type of the tests subscribes"
        for verb in ["list", "describe", "pause", "resume", "seek", "rebuild", "delete"]
    },
    "afdg sql": "the query decides the fields",
}
KINDS = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}

Condition = Callable[[Any], object]


def always(_: object) -> bool:
    return True


class Collector:
    """Runs commands and notes their fields. `commands` are those of the program, such as `afdg node list`."""

    def __init__(self, grid: Grid, commands: set[str]) -> None:
        self.grid, self.commands = grid, commands
        self.lines: set[str] = set()

    def run(self, *arguments: str, until: Condition = always) -> Any:
        """Runs a command on the grid, and returns its first value. Repeats it until `until` accepts that."""
        return self._repeat(arguments, self.grid.execute, until)

    def run_alone(self, *arguments: str, until: Condition = always) -> Any:
        """Like `run`, for a command that needs no grid."""
        return self._repeat(arguments, functools.partial(execute, self.grid.afdg), until)

    def run_until_accepted(self, *arguments: str, each_after: tuple[str, ...] = ()) -> None:
        """Like `run`, but also repeats the command while it fails. `each_after` precedes every attempt."""

        def start(*command: str) -> Any:
            attempts = []

            def succeeds() -> bool:
                if each_after:
                    self.run_until_accepted(*each_after)
                attempts.append(self.grid.execute(*command))
                return bool(attempts[-1].returncode == 0)

            self.grid.wait(f"{command} succeeds", succeeds)
            return attempts[-1]

        self._repeat(arguments, start, always)

    def run_failing(self, *arguments: str) -> None:
        done = self.grid.execute(*arguments, "-ojson")
        self.lines |= {f"json-error {field}" for field in fields(json.loads(done.stderr))}

    def _repeat(self, arguments: tuple[str, ...], start: Callable[..., Any], until: Condition) -> Any:
        values: list[Any] = []

        def is_complete() -> object:
            # Commands such as `doctor` report a problem with the exit code 1, and print their result too.
            done = start(*arguments, "-ojson")
            values[:] = json_values(done.stdout)
            assert values, f"{arguments} has printed no JSON: {done.stderr}"
            return until(values[0])

        self.grid.wait(f"the output of {arguments} is complete", is_complete)
        prefixes = itertools.accumulate(["afdg", *arguments], lambda words, word: f"{words} {word}")
        command = max(self.commands.intersection(prefixes), key=len)
        self.lines |= {f"json {command} {field}" for value in values for field in fields(value)}
        return values[0]


def fields(value: object, path: str = "") -> Iterator[str]:
    """Yields the path of a value and of all its parts, in the notation of jq, each with its type."""
    yield f"{path or '.'}: {KINDS.get(type(value), 'null')}"
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from fields(inner, f"{path}.{name}")
    elif isinstance(value, list):
        for inner in value:
            yield from fields(inner, f"{path or '.'}[]")


def of_empty_grid(c: Collector) -> None:
    """Runs the commands that need a grid without data."""
    location = str(c.grid.folder / "empty-backups")
    c.run("backup", "create", location)
    c.run("restore", location, "--dry-run")


def of_filled_grid(c: Collector, label: str) -> None:
    """Runs all other commands, on a grid to which `contents.write` has written `label`."""
    for step in [messages, agents, failures, topics, groups]:
        step(c, label)
    for step_without_data in [indexes, cluster, access, backups, measurements, local_files]:
        step_without_data(c)


def messages(c: Collector, label: str) -> None:
    account = f"bank.v1.Account/{label}"
    c.run("call", account, "GetBalance", TIMEOUT)
    c.run("call", "bank.v1.Account/*", "GetBalance", TIMEOUT)
    c.run("call", "bank.v1.Account/*", "Withdraw", '{"cents":600}', TIMEOUT)
    c.run("send", "bank.v1.Account/shared*", "Deposit", '{"cents":1}', TIMEOUT)
    sent = c.run("send", account, "Deposit", '{"cents":1}', TIMEOUT)
    c.run("attach", sent["message_id"], TIMEOUT)
    c.run("attach", account, "Deposit", "--idempotency-key=deposit", TIMEOUT)
    [promise] = c.run("agent", "describe", f"checkout.v1.Releasing/{label}")["promises"]
    waiting = c.run("message", "list", f"--agent=checkout.v1.Releasing/{label}")
    c.run("message", "describe", waiting["message_id"])
    c.run("complete", promise["id"], '"paid"', TIMEOUT)
    history = ["message", "history", f"--agent=checkout.v1.Releasing/{label}"]
    c.grid.lines(*history, until=bool)
    c.run(*history)
    c.run(*history, "--full")
    c.run_failing("call", account, "Withdraw", '{"cents":9000}', TIMEOUT)
    c.run_failing("call", "--no-such-option")

    def shows(*parts: str) -> Condition:
        def has_parts(found: Any) -> bool:
            # Errors, history and rates are only in the leader's memory, and rates cover a few seconds.
            c.grid.execute("call", account, "Withdraw", '{"cents":9000}', TIMEOUT)
            return all(found[part] for part in parts)

        return has_parts

    c.run("errors", until=shows("errors"))
    c.run("agent", "history", account, until=shows("messages"))
    c.run("top", "--once", until=shows("regions", "agents", "errors", "nodes"))


def agents(c: Collector, label: str) -> None:
    account, accounts = f"bank.v1.Account/{label}", "--type=bank.v1.Account"
    c.run("agent", "list", accounts)
    c.run("agent", "list", accounts, "--largest")
    c.run("agent", "list", accounts, "--where=balance > 0")
    c.run("agent", "inspect", account)
    c.run("topic", "read", f"relay.v1.Relay/{label}-list", "--entity=marks", "--max=1")
    c.run("agent", "describe", f"alarm.v1.Alarm/{label}")
    c.run("schedule", "list")
    c.run("schedule", "cancel", f"alarm.v1.Alarm/{label}", "period", REASON)

    with busy_agent(c.grid) as busy:
        c.run("agent", "describe", busy, until=lambda it: it["next"] and it["turn"] and it["turn"]["calls"])
        c.run("agent", "blocked", "--min=1ms", until=lambda found: found["agents"])
        c.run("agent", "cancel", busy, "--waiting", REASON)

    failing = "bank.v1.Account/failing"
    sent = c.run("send", failing, "Withdraw", '{"cents":1}', TIMEOUT)
    c.run("agent", "describe", failing, until=lambda agent: agent["failing"])
    # The command fails while an attempt runs.
    c.run_until_accepted("message", "retry", sent["message_id"], REASON)

    file = c.grid.folder / "agents.jsonl"
    file.write_text(c.grid.output("agent", "export", account))
    c.run("agent", "import", str(file), "--replace", REASON)
    # The agent exists, so this import reports a failure.
    c.run("agent", "import", str(file), REASON)
    c.run("agent", "delete", account, REASON)


@contextlib.contextmanager
def busy_agent(grid: Grid) -> Iterator[str]:
    """Yields an agent that waits for a slow call, with another message behind that turn."""
    busy = "relay.v1.Relay/busy"
    tell(grid, "send", busy, "Keep", errands=[{"way": "WAY_CALL", "to": "slow", "takes_ms": 3_600_000}])
    tell(grid, "send", busy, "Keep")
    yield busy
    grid.output("agent", "cancel", "relay.v1.Relay/slow", REASON)


def failures(c: Collector, label: str) -> None:
    stuck = c.run("stuck-turn", "list")["name"]
    c.run("stuck-turn", "show", stuck)
    c.run("stuck-turn", "retry", stuck, "--dry-run")
    c.run("stuck-turn", "retry", stuck, REASON)
    c.grid.wait("the turn is stuck again", lambda: ask(c.grid, "stuck-turn", "list"))
    c.run("stuck-turn", "abandon", stuck, REASON)

    dead = ["--agent", f"relay.v1.Relay/{label}-dead"]
    c.run("dead-letter", "show", c.run("dead-letter", "list", *dead)["name"])
    c.run("dead-letter", "retry", *dead, "--dry-run")
    c.run("dead-letter", "retry", *dead, REASON)
    c.grid.wait("the send is a dead letter again", lambda: ask(c.grid, "dead-letter", "list", *dead))
    c.run("dead-letter", "drop", *dead, REASON)


def topics(c: Collector, label: str) -> None:
    c.run("topic", "create", "other", "--partitions=1", "--retain-bytes=1GiB", REASON)
    c.run("topic", "update", "other", "--retain=1d", REASON)
    c.run("topic", "publish", "other", "one")
    c.run("topic", "publish", "other", "two", "three")
    c.run("topic", "list")
    c.run("topic", "describe", label)
    c.run("topic", "read", label, "--from=beginning")
    c.run("topic", "export", "other", f"--to={c.grid.folder / 'topic-exports'}")
    c.run("topic", "delete", "other", REASON)


def groups(c: Collector, label: str) -> None:
    with connect_kafka(c.grid) as kafka:
        join = {"group_id": "joined", "group_instance_id": "one", "session_timeout_ms": 600_000}
        joined = kafka.ask(
            "JoinGroup", **join, protocol_type="any", protocols=[{"name": "any", "metadata": b""}]
        )
        assert joined.error_code == 0, joined
    c.run("group", "describe", "joined")
    c.run("group", "describe", label)
    c.run("group", "list")
    paused = f"{label}-paused"
    c.run("group", "seek", paused, label, "--to=beginning", REASON)
    for verb in ["resume", "pause", "delete"]:
        c.run("group", verb, paused, REASON)


def indexes(c: Collector) -> None:
    c.run("index", "create", "bank.v1.Account", "balance")
    c.run("index", "list")
    c.run("index", "drop", "bank.v1.Account", "balance", REASON)


def cluster(c: Collector) -> None:
    c.run("status", until=lambda status: status["healthy"])
    for command in ["doctor", "cluster settings", "catalog list", "node list", "type list"]:
        c.run(*command.split())
    c.run("node", "describe", "node-1")
    region = c.run("region", "list", until=lambda regions: regions[0]["followers"])[0]
    c.run("region", "describe", str(region["id"]), until=lambda region: region["followers"])
    for verb in ["split", "merge"]:
        # The catalog refuses a split while a node is suspect.
        c.run_until_accepted("region", verb, str(region["id"]), "--dry-run")
    # No setting holds up a requested split, so it may be complete before the next command.
    split = ("region", "split", str(region["id"]), REASON)
    c.run_until_accepted("region", "cancel", str(region["id"]), REASON, each_after=split)
    c.run("cluster", "set", "moves_max=2", REASON)
    c.run("cluster", "upgrade", "--dry-run")
    c.run("type", "describe", "bank.v1.Account")
    c.run("type", "limit", "bank.v1.Account", "history_messages_max=5", REASON)
    c.run("type", "check", "bank.v1.Account")
    c.run("audit", "list")
    c.run("limit", "set", "model", "--at-once=1", REASON)
    c.run("limit", "list")
    c.run("limit", "describe", "model")
    c.run("limit", "delete", "model", REASON)
    c.run("cluster", "servers")
    c.run("agent", "count")
    c.run_until_accepted("node", "may-stop", "node-1")
    # 0.1.3 lacks the command.
    if "afdg cluster purge" in c.commands:
        c.run_until_accepted("cluster", "purge", REASON)


def access(c: Collector) -> None:
    c.run("rule", "add", "cert:other", "call", "bank.v1.Account/*", "--per-second=5", REASON)
    c.run("rule", "test", "cert:other", "bank.v1.Account/any", "Deposit")
    file = c.grid.folder / "rules.json"
    file.write_text(json.dumps([{"who": "*", "may": "admin"}]))
    c.run("rule", "apply", str(file), "--dry-run")
    c.run("rule", "remove", str(c.run("rule", "list")[-1]["rule"]), REASON)


def backups(c: Collector) -> None:
    location = str(c.grid.folder / "backups")
    for _ in range(2):
        c.run("backup", "create", location)
    for verb, *options in [["list"], ["verify"], ["prune", "--keep=1"]]:
        c.run_alone("backup", verb, location, *options)


def measurements(c: Collector) -> None:
    short = ["--workload=update", "--transport=unary", "--in-flight=1", "--agents=1", "--seconds=1"]
    c.run_alone(
        "bench", "--processes", "--calibrate", "--regions=1", *short, until=lambda run: run.get("ratios")
    )
    c.run_alone("demo", "--customers=5", "--purchases=20", until=lambda report: report["failover"])


def local_files(c: Collector) -> None:
    folder = str(c.grid.folder / "other-certificates")
    for verb, *name in [["init"], ["client", "alice"], ["renew"], ["revoke", "alice"], ["list"]]:
        c.run_alone("tls", verb, folder, *name)
    c.run_alone("config", "show", "--role=catalog", "--config", str(c.grid.folder / "catalog.toml"))
    c.grid.output("context", "set", "saved")
    c.run_alone("context", "list")
    c.run_alone("context", "show", "--context=saved")
