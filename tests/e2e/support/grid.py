"""A grid of separate processes on this machine, for the checks in this folder."""

import argparse
import contextlib
import json
import pathlib
import subprocess
import tempfile
import time

import grpc
from connect_cases.ports import free_port

SERVERS = ["catalog", "node-1", "node-2", "node-3", "extension"]
# Time limit for everything that a check waits for.
SECONDS_MAX = 90


def argument_parser(description):
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--afdg", required=True, type=lambda path: pathlib.Path(path).resolve())
    return parser


def free_addresses(count):
    return [f"127.0.0.1:{free_port()}" for _ in range(count)]


class LocalGrid:
    """The servers of a grid. They run within a `with` block. `traces` are the extension's settings.

    With `http`, each extension has an HTTP port, which the pages of `origins` may use.
    """

    def __init__(
        self, afdg, tls=True, traces=None, servers=SERVERS, regions=3, kafka=False, http=False, origins=()
    ):
        self.temporary = tempfile.TemporaryDirectory()
        self.folder, self.afdg = pathlib.Path(self.temporary.name), afdg
        self.tls, self.traces, self.regions = tls, traces, regions
        self.admin = self.folder / "certificates/clients/admin"
        brokers = [server for server in servers if kafka and server.startswith("extension")]
        self.spare_address, *addresses = free_addresses(2 * len(servers) + len(brokers) + 1)
        self.kafka = {server: addresses.pop() for server in brokers}
        extensions = [server for server in servers if http and server.startswith("extension")]
        self.http, self.origins = dict(zip(extensions, free_addresses(len(extensions)), strict=True)), origins
        self.listen = dict(zip(servers, addresses, strict=False))
        self.health = dict(zip(servers, addresses[len(servers) :], strict=True))
        subprocess.run([afdg, "tls", "init", self.folder / "certificates"], check=True, capture_output=True)
        self.commands = {server: self.configure(server) for server in servers}
        self.running = {}

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.start(*self.commands)
            wait_until(
                "the grid is healthy",
                lambda: self.run("status") and self.run("call", "counter.v1.Counter/one", "Get"),
            )
            on_failure.pop_all()
        return self

    def __exit__(self, error, *_):
        self.kill(*self.running)
        for log in self.folder.glob("*.log") if error else []:
            print(f"the end of {log.name}:", *log.read_text().splitlines()[-10:], sep="\n")
        self.temporary.cleanup()

    def configure(self, server):
        role = "region-node" if server.startswith("node") else server.partition("-")[0]
        catalog = [address for name, address in self.listen.items() if name.startswith("catalog")]
        settings = {
            "listen": self.listen[server],
            "health_listen": self.health[server],
            "peer_token": "a-token-for-tests",
        }
        if self.tls:
            settings["tls"] = f"certificates/{role}"
        if self.traces and role != "catalog":
            settings["traces"] = self.traces if role == "extension" else {"endpoint": self.traces["endpoint"]}
        if role != "extension":
            settings["data"] = server
        if role == "catalog":
            settings["id"] = catalog.index(self.listen[server]) + 1
            settings["peers"] = dict(enumerate(catalog, 1))
            regions = {} if self.regions is None else {"regions": self.regions}
            settings["bootstrap"] = regions | {"replicas": 3, "nodes": 3}
        else:
            settings["name"] = server
            settings["catalog"] = catalog
        if role == "extension":
            settings["drain_delay_ms"] = 0
            settings["tokens"] = "tokens"
            (self.folder / "tokens").write_text(f"someone {64 * '0'}\n")
        if server in self.kafka:
            settings["kafka_listen"] = self.kafka[server]
            settings["kafka_brokers"] = list(self.kafka.values())
        if server in self.http:
            settings["http_listen"] = self.http[server]
            settings["http_origins"] = list(self.origins)
        file = self.folder / f"{server}.toml"
        file.write_text("".join(f"{key} = {toml(value)}\n" for key, value in settings.items()))
        return [self.afdg, "server", role, "--config", file]

    def start(self, *names):
        for name in names:
            log = (self.folder / f"{name}.log").open("a")
            self.running[name] = subprocess.Popen(
                self.commands[name], cwd=self.folder, stdout=log, stderr=log, stdin=subprocess.DEVNULL
            )

    def kill(self, *names):
        for name in names:
            self.running[name].kill()
        for name in names:
            self.running.pop(name).wait()

    def connect(self):
        """Returns a channel to the extensions, with the administrator's certificate."""
        files = [(self.admin / name).read_bytes() for name in ["ca.crt", "tls.key", "tls.crt"]]
        addresses = ",".join(address for name, address in self.listen.items() if name.startswith("extension"))
        options = [("grpc.default_authority", "localhost"), ("grpc.ssl_target_name_override", "localhost")]
        return grpc.secure_channel(f"ipv4:{addresses}", grpc.ssl_channel_credentials(*files), options)

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    def execute(self, *arguments):
        """Runs `afdg ARGUMENTS` as the administrator."""
        identity = ["--tls", self.admin] if self.tls else []
        command = [self.afdg, *arguments, "--endpoint", self.listen["extension"], *identity]
        return subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX)

    def run(self, *arguments):
        """Runs `afdg ARGUMENTS`, and returns whether it succeeded."""
        return self.execute(*arguments).returncode == 0

    def output(self, *arguments):
        """Runs `afdg ARGUMENTS`, which must succeed, and returns its output."""
        done = self.execute(*arguments)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    def status(self):
        """Returns the status, whatever the grid's health, or no fields if the grid does not answer."""
        return json.loads(self.execute("status", "-ojson").stdout or "{}")

    def wait_for_newest_format(self):
        def is_newest():
            status = self.status()
            return status.get("healthy") and status["format_version"] == status["format_version_available"]

        wait_until("the grid is healthy and has the newest format", is_newest)

    def call(self):
        return self.run("call", "counter.v1.Counter/one", "Add", '{"delta":1}', "--timeout", "2s")


def field(number, value):
    """Encodes a protobuf field with up to 127 bytes."""
    return bytes([number << 3 | 2, len(value)]) + value


def toml(value):
    if isinstance(value, dict):
        entries = ", ".join(f"{key} = {toml(one)}" for key, one in value.items())
        return f"{{ {entries} }}"
    return json.dumps(value)


def wait_until(what, condition, seconds=SECONDS_MAX, pause_seconds=0.5):
    give_up = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > give_up:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(pause_seconds)
