"""A local grid whose nodes run the programs of a project."""

import contextlib
import http.client
import json
import random
import re
from collections.abc import Sequence
from functools import cached_property
from http import HTTPStatus
from pathlib import Path
from typing import Any

import grpc
import psutil

from streams.grid import EXAMPLE, RetailGrid
from support.grid import SECONDS_MAX, field
from support.processes import is_alive
from workers.client import CHANNEL_OPTIONS, Client
from workers.project import Project

NODES = ["node-1", "node-2", "node-3"]
# The same as in the servers' files.
PEER_TOKEN = "a-token-for-tests"
# An encoded `HealthCheckResponse`.
SERVING = b"\x08\x01"


class WorkerGrid(RetailGrid):
    """Hosts the programs instead of the retail example, and has a console."""

    def __init__(
        self, afdg: Path, programs: Sequence[str], flags: Sequence[str] = (), regions: int | None = None
    ) -> None:
        super().__init__(afdg, regions=regions)
        self.project = Project(afdg, self.folder / "project", *programs)
        self.project.write_proto()
        with (self.folder / "extension.toml").open("a") as file:
            file.write(f'console_listen = "{self.spare_address}"\n')
        for command in [*(self.commands[node] for node in NODES), self.spare_command]:
            command.remove(EXAMPLE)
            command[:0] = ["env", f"AFDG_PEER_TOKEN={PEER_TOKEN}"]
            command += ["--with-examples", *flags, *self.project.flags]

    @cached_property
    def client(self) -> Client:
        return Client(self.listen["extension"], self.project)

    def use(self, node: str, project: Project) -> None:
        """Takes effect at the node's next start."""
        others = [word for word in self.commands[node] if not str(word).startswith("--worker=")]
        self.commands[node] = [*others, *project.flags]

    def leader(self) -> str:
        """Returns the leader of a random region."""
        regions = self.answer("region", "list", until=lambda all_: all(it["leader_name"] for it in all_))
        return str(random.choice(regions)["leader_name"])

    def wait_until_ready(self, node: str) -> None:
        """Waits for the node's readiness probe, and then for the whole grid."""

        def is_ready() -> bool:
            channel = grpc.insecure_channel(self.health[node], CHANNEL_OPTIONS)
            with channel, contextlib.suppress(grpc.RpcError):
                probe = channel.unary_unary("/grpc.health.v1.Health/Check")
                return bool(probe(field(1, b"readiness"), SECONDS_MAX) == SERVING)
            return False

        self.wait(f"{node} is ready", is_ready)
        self.answer("status", until=lambda status: status["healthy"])

    def descendants(self, node: str) -> list[psutil.Process]:
        return list(psutil.Process(self.running[node].pid).children(recursive=True))

    def workers(self, node: str) -> list[psutil.Process]:
        """Returns the node's children that run a program. Its other children are watchdogs."""
        files, found = set(map(str, self.project.files)), []
        for child in psutil.Process(self.running[node].pid).children():
            with contextlib.suppress(psutil.NoSuchProcess):
                if files.intersection(child.cmdline()):
                    found.append(child)
        return found

    def wait_for_exits(self, what: str, processes: list[psutil.Process]) -> None:
        self.wait(f"the end of {what}: {processes}", lambda: not any(map(is_alive, processes)))

    def metric(self, node: str, name: str) -> float:
        """Returns the sum of the series that begin with `name`."""
        text = request(self.health[node], "GET", "/metrics")
        values = re.findall(rf"^{re.escape(name)}\S* (\S+)$", text, re.MULTILINE)
        assert values, f"{node} has no metric {name}"
        return sum(map(float, values))

    def console(self, method: str, **fields: Any) -> Any:
        """Calls a method of the administration API as the console's page does."""
        path = f"/api/afdg.admin.v1.{method}"
        return json.loads(request(self.spare_address, "POST", path, json.dumps(fields)))

    def check_nothing_is_left(self) -> None:
        self.lines("message", "list", until=lambda messages: not messages)
        for kind in ["dead-letter", "stuck-turn"]:
            assert not (left := self.lines(kind, "list")), left
        self.check_logs()

    def check_logs(self) -> None:
        """Only Rust's own panics count. The log calls a handler's exception a panic too."""
        for server in self.commands:
            assert "panicked at" not in self.log(server), f"{server} has panicked"


def request(address: str, verb: str, path: str, body: str | None = None) -> str:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=SECONDS_MAX)) as connection:
        connection.request(verb, path, body, {"content-type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode()
    assert response.status == HTTPStatus.OK, f"{path}: {response.status} {text}"
    return text
