"""A grid of separate processes on this machine. Topics configure it, and write functions that take it."""

import contextlib
import json
import os
import subprocess
import tempfile
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

import grpc

from support import ports
from support.waiting import PAUSE_SECONDS, SECONDS_MAX, wait_until

NODES = ["node-1", "node-2", "node-3"]
SERVERS = ["catalog", *NODES, "extension"]
# The usual name of a spare server.
SPARE_NODE = "node-spare"
PEER_TOKEN = "a-token-for-tests"
REASON = "--reason=test"
LOG_END_LINES = 10

Word = str | Path
Condition = Callable[[Any], object]


def answers_calls(grid: "Grid") -> bool:
    return grid.run("status") and grid.run("call", "counter.v1.Counter/one", "Get")


def always(_: object) -> bool:
    return True


class Grid:
    """The servers of a grid, and the clients beside them. The servers run within a `with` block.

    The name of a server begins with `catalog`, `node` or `extension`. Its settings are in `NAME.toml`, its
    data in `NAME`, and its output in `NAME.log`, all in `folder`.
    """

    def __init__(
        self,
        afdg: Path,
        servers: Sequence[str] = SERVERS,
        *,
        spare: Sequence[str] = (),
        tls: bool = True,
        regions: int | None = 3,
        replicas: int = 3,
        kafka: bool = False,
        http_origins: Sequence[str] = (),
        console: bool = False,
        node_flags: Sequence[str] = (),
        host: str = ports.LOOPBACK,
        is_ready: Callable[["Grid"], object] = answers_calls,
        pause_seconds: float = PAUSE_SECONDS,
    ) -> None:
        """Configures the servers, without starting them.

        `spare` servers join only when `start` names them. Without `regions`, the program decides.
        With `http_origins`, each extension has an HTTP port for these pages. `host` is the loopback address
        of the servers with data. `pause_seconds` is the default of `wait`.
        """
        self._temporary = tempfile.TemporaryDirectory()
        self.folder = Path(self._temporary.name)
        self.afdg = afdg
        self.tls = tls
        self.regions = regions
        self.admin = self.folder / "certificates/clients/admin"
        self._is_ready = is_ready
        self._pause_seconds = pause_seconds

        names = [*servers, *spare]
        extensions = [name for name in names if _role_of(name) == "extension"]
        self.listen = {
            name: ports.free_address(ports.LOOPBACK if name in extensions else host) for name in names
        }
        self.health = {name: ports.free_address() for name in names}
        self.kafka = {name: ports.free_address() for name in extensions if kafka}
        self.http = {name: ports.free_address() for name in extensions if http_origins}
        self.console = {"extension": ports.free_address()} if console else {}

        if tls:
            subprocess.run(
                [afdg, "tls", "init", self.folder / "certificates"], check=True, capture_output=True
            )
        (self.folder / "tokens").write_text(f"someone {64 * '0'}\n")
        self._settings = {name: self._first_settings(name, replicas, http_origins) for name in names}
        self.configure(*names)

        # The command of each server. A change takes effect at its next start.
        self.commands = {name: self._first_command(name, node_flags) for name in servers}
        self.spare = {name: self._first_command(name, node_flags) for name in spare}
        # Servers and clients.
        self.running: dict[str, subprocess.Popen[Any]] = {}
        # The servers whose exit does not end a `wait`.
        self.may_exit: set[str] = set()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.start_and_wait(*self.commands)
            on_failure.pop_all()
        return self

    def __exit__(self, error: object, *_: object) -> None:
        if error:
            print(self.ends_of_logs())
        self.close()

    def close(self) -> None:
        """Kills all processes, and deletes the folder."""
        self.kill(*self.running)
        self._temporary.cleanup()
        for addresses in [self.listen, self.health, self.kafka, self.http, self.console]:
            ports.release(addresses.values())

    # Servers

    def of_role(self, role: str) -> list[str]:
        """Returns the servers of a role, without spare ones that have not started."""
        return [name for name in self.commands if _role_of(name) == role]

    @property
    def nodes(self) -> list[str]:
        return self.of_role("region-node")

    @property
    def broker(self) -> str:
        """The Kafka port of the first extension."""
        return self.kafka["extension"]

    def configure(self, *names: str, **changes: object) -> None:
        """Changes settings from the next start on. `None` removes a setting."""
        for name in names:
            self._settings[name] |= changes
            settings = self._settings[name].items()
            lines = [f"{key} = {_toml(value)}\n" for key, value in settings if value is not None]
            (self.folder / f"{name}.toml").write_text("".join(lines))

    def start(self, *names: str) -> None:
        for name in names:
            if name in self.spare:
                self.commands[name] = self.spare.pop(name)
            self.spawn(name, self.commands[name])

    def start_and_wait(self, *names: str) -> None:
        self.start(*names)
        self.wait("the grid is ready", lambda: self._is_ready(self))

    def kill(self, *names: str) -> None:
        for name in names:
            self.running[name].kill()
        for name in names:
            self.running.pop(name).wait()

    # Clients that run in the background

    def spawn(self, name: str, command: Sequence[Word], **options: Any) -> subprocess.Popen[str]:
        """Starts a program. `options` are those of `subprocess.Popen`. By default, `log` has its output."""
        with (self.folder / f"{name}.log").open("a") as log:
            defaults: dict[str, Any] = {
                "stdin": subprocess.DEVNULL,
                "stdout": log,
                "stderr": log,
                "cwd": self.folder,
            }
            # A killed program can't delete its temporary files.
            variables = os.environ | {"TMPDIR": str(self.folder)}
            self.running[name] = subprocess.Popen(command, text=True, env=variables, **defaults | options)
        return self.running[name]

    def finish(self, name: str) -> None:
        """Waits for a client, which must succeed."""
        code = self.running[name].wait(SECONDS_MAX)
        del self.running[name]
        assert code == 0, f"{name} has exited with {code}: {self.log(name)}"

    def remove_clients(self) -> None:
        """Kills all clients and deletes their logs, so that the next test can use the grid."""
        self.kill(*self.running.keys() - self.commands.keys())
        for log in self.folder.glob("*.log"):
            if log.stem not in self.commands:
                log.unlink()

    # Commands of the administrator

    def command(self, *arguments: Word) -> list[Word]:
        """Returns the command line of `afdg ARGUMENTS` for this grid."""
        identity: list[Word] = ["--tls", self.admin] if self.tls else []
        return [self.afdg, *arguments, "--endpoint", self.listen["extension"], *identity]

    def execute(self, *arguments: Word) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.command(*arguments), capture_output=True, text=True, timeout=SECONDS_MAX)

    def run(self, *arguments: Word) -> bool:
        """Runs a command, and returns whether it succeeded."""
        return self.execute(*arguments).returncode == 0

    def output(self, *arguments: Word) -> str:
        """Runs a command that must succeed, and returns its output."""
        done = self.execute(*arguments)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    def json(self, *arguments: Word) -> Any:
        """Runs a command that must succeed at once, and returns its result."""
        return json.loads(self.output(*arguments, "-ojson"))

    def fails(self, *arguments: Word, saying: str) -> str:
        """Runs a command that must fail with a text, and returns its output."""
        done = self.execute(*arguments)
        assert done.returncode != 0 and saying in " ".join(done.stderr.split()), done
        return done.stdout

    def status(self) -> Any:
        """Returns the status, whatever the grid's health, or no fields if the grid does not answer."""
        return json.loads(self.execute("status", "-ojson").stdout or "{}")

    def call(self) -> bool:
        """Adds to a counter, and returns whether that succeeded."""
        return self.run("call", "counter.v1.Counter/one", "Add", '{"delta":1}', "--timeout", "2s")

    def connect(self) -> grpc.Channel:
        """Returns a channel to the extensions, with the administrator's certificate."""
        files = [(self.admin / name).read_bytes() for name in ["ca.crt", "tls.key", "tls.crt"]]
        addresses = ",".join(self.listen[name] for name in self.of_role("extension"))
        options = [("grpc.default_authority", "localhost"), ("grpc.ssl_target_name_override", "localhost")]
        return grpc.secure_channel(f"ipv4:{addresses}", grpc.ssl_channel_credentials(*files), options)

    # Waiting

    def wait(
        self,
        what: str,
        condition: Callable[[], object],
        seconds: float = SECONDS_MAX,
        pause_seconds: float | None = None,
    ) -> None:
        """Waits for a condition, but fails as soon as a server has exited or a client has failed."""

        def check() -> object:
            for name, process in list(self.running.items()):
                code = process.poll()
                is_fine = code is None or name in self.may_exit or (code == 0 and name not in self.commands)
                assert is_fine, f"{name} has exited with {code} before: {what}\n{self.log(name)[-2_000:]}"
            return condition()

        wait_until(what, check, seconds, self._pause_seconds if pause_seconds is None else pause_seconds)

    def repeat(self, *arguments: Word, until: Condition = always) -> str:
        """Repeats a command until it succeeds with an accepted output, and returns that."""
        done = subprocess.CompletedProcess[str]([], 1, "", "")

        def succeeds() -> object:
            nonlocal done
            done = self.execute(*arguments)
            return done.returncode == 0 and until(done.stdout)

        try:
            self.wait(f"the expected result of {arguments}", succeeds)
        except TimeoutError as error:
            error.add_note(done.stdout[-4_000:] + done.stderr)
            raise
        return done.stdout

    def answer(self, *arguments: Word, until: Condition = always) -> Any:
        """Like `repeat`, for a result that is one JSON value."""
        return json.loads(self.repeat(*arguments, "-ojson", until=lambda text: until(json.loads(text))))

    def lines(self, *arguments: Word, until: Condition = always) -> list[Any]:
        """Like `repeat`, for a command that prints a JSON value per line."""
        return json_lines(self.repeat(*arguments, "-ojson", until=lambda text: until(json_lines(text))))

    def wait_for_newest_format(self) -> None:
        def is_newest() -> object:
            status = self.status()
            return status.get("healthy") and status["format_version"] == status["format_version_available"]

        self.wait("the grid is healthy and has the newest format", is_newest)

    # Logs and metrics

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text()

    def ends_of_logs(self) -> str:
        lines = []
        for log in sorted(self.folder.glob("*.log")):
            lines.append(f"the end of {log.name}:")
            lines += log.read_text(errors="replace").splitlines()[-LOG_END_LINES:]
        return "\n".join(lines)

    def check_logs(self, panic: str = "panicked") -> None:
        for server in self.commands:
            _, found, rest = self.log(server).partition(panic)
            assert not found, f"{server} has {found}{rest[:1_000]}"

    def metrics_page(self, server: str) -> str:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.health[server]}/metrics", timeout=SECONDS_MAX) as response:
            return str(response.read().decode())

    def metrics(self, server: str) -> dict[str, float]:
        """Returns the value of each series, by its name with the labels."""
        lines = [line for line in self.metrics_page(server).splitlines() if not line.startswith("#")]
        return {series: float(value) for series, value in (line.rsplit(" ", 1) for line in lines)}

    def _first_settings(self, name: str, replicas: int, http_origins: Sequence[str]) -> dict[str, object]:
        role = _role_of(name)
        catalog = [address for server, address in self.listen.items() if _role_of(server) == "catalog"]
        settings: dict[str, object] = {
            "listen": self.listen[name],
            "health_listen": self.health[name],
            "peer_token": PEER_TOKEN,
            "tls": f"certificates/{role}" if self.tls else None,
        }
        if role == "catalog":
            regions = {} if self.regions is None else {"regions": self.regions}
            return settings | {
                "data": name,
                "id": catalog.index(self.listen[name]) + 1,
                "peers": dict(enumerate(catalog, 1)),
                "bootstrap": regions | {"replicas": replicas, "nodes": len(NODES)},
            }
        settings |= {"name": name, "catalog": catalog}
        if role == "region-node":
            return settings | {"data": name}
        return settings | {
            "drain_delay_ms": 0,
            "tokens": "tokens",
            "kafka_listen": self.kafka.get(name),
            "kafka_brokers": list(self.kafka.values()) or None,
            "http_listen": self.http.get(name),
            "http_origins": list(http_origins) or None,
            "console_listen": self.console.get(name),
        }

    def _first_command(self, name: str, node_flags: Sequence[str]) -> list[Word]:
        role = _role_of(name)
        flags = node_flags if role == "region-node" else []
        return [self.afdg, "server", role, "--config", self.folder / f"{name}.toml", *flags]


def _role_of(server: str) -> str:
    return "region-node" if server.startswith("node") else server.partition("-")[0]


def json_lines(text: str) -> list[Any]:
    return [json.loads(line) for line in text.splitlines()]


def _toml(value: object) -> str:
    if isinstance(value, dict):
        entries = ", ".join(f"{key} = {_toml(one)}" for key, one in value.items())
        return f"{{ {entries} }}"
    return json.dumps(value)
