"""A local grid with an HTTP port that hosts examples/tickets, and the ways to reach it."""

import importlib
import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import grpc
from connect_cases.commands import Command, curl, run
from google.rpc import error_details_pb2

from support import tools
from support.grid import SERVERS, LocalGrid, wait_until

SHOW, BOOKING, ACCOUNT = "tickets.v1.Show", "tickets.v1.Booking", "bank.v1.Account"
# The only origin that may use the port.
ORIGIN = "https://shop.example"
REASON = "--reason=test"
POLL_SECONDS = 0.1


@dataclass(frozen=True)
class Response:
    version: str
    status: int
    headers: dict[str, str]
    text: str

    def result(self, status: int = 200) -> Any:
        assert self.status == status, self
        return json.loads(self.text)

    def refusal(self) -> tuple[int, str, str]:
        """Returns the status, the code and the reason of an error."""
        assert self.status >= 400, self
        error = json.loads(self.text)
        return self.status, error["code"], error["details"][0]["debug"]["reason"]


class WebGrid(LocalGrid):
    """Has one region. Clients that run in the background are in `running`, like the servers."""

    def __init__(self, afdg: Path, tls: bool = False, servers: list[str] = SERVERS) -> None:
        super().__init__(afdg, tls=tls, servers=servers, regions=1, http=True, origins=[ORIGIN])
        for name, command in self.commands.items():
            if name.startswith("node"):
                command.append("--example=tickets")

    def url(self, path: str = "", extension: str = "extension") -> str:
        return f"{'https' if self.tls else 'http'}://{self.http[extension]}{path}"

    def curl(self, path: str, *options: str | Path, extension: str = "extension") -> Command:
        trust = ["--cacert", self.admin / "ca.crt"] if self.tls else []
        return curl(*trust, *options, self.url(path, extension))

    def request(self, path: str, *options: str | Path) -> Response:
        head, _, text = run(*self.curl(path, "--include", *options)).partition("\n\n")
        first, *lines = head.splitlines()
        version, status = first.split()[:2]
        headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
        return Response(version, int(status), headers, text)

    def post(self, path: str, body: object, *options: str | Path) -> Response:
        return self.request(path, "-HContent-Type: application/json", "--data", json.dumps(body), *options)

    def node(self, script: str, *arguments: str) -> Command:
        """Returns the command for a script of this folder."""
        trust = [f"NODE_EXTRA_CA_CERTS={self.admin / 'ca.crt'}"] if self.tls else []
        options = ["--experimental-eventsource", "--no-warnings"]
        return ["env", *trust, "node", *options, self._generated / script, *arguments]

    def spawn(self, name: str, command: Command) -> None:
        """Starts a client. `log(name)` returns its output."""
        with (self.folder / f"{name}.log").open("w") as log:
            self.running[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def channel(self, extension: str = "extension") -> grpc.Channel:
        if self.tls:
            return self.connect()
        options = [("grpc.enable_http_proxy", 0), ("grpc.max_reconnect_backoff_ms", 1_000)]
        return grpc.insecure_channel(self.listen[extension], options)

    def shows(self, channel: grpc.Channel) -> Any:
        """Returns a stub that gRPC's own tools have generated."""
        return self._module("tickets_pb2_grpc").ShowStub(channel)

    @property
    def messages(self) -> Any:
        return self._module("tickets_pb2")

    def answer(self, *arguments: str) -> Any:
        return json.loads(self.output(*arguments, "-ojson"))

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        """Waits for a condition, but fails as soon as a server or a client has failed."""

        def check() -> object:
            for name, process in self.running.items():
                assert not process.poll(), f"{name} has exited with {process.returncode} before: {what}"
            return condition()

        wait_until(what, check, pause_seconds=POLL_SECONDS)

    def check_logs(self) -> None:
        for server in self.commands:
            assert "panicked" not in self.log(server), f"{server} has panicked"

    def _module(self, name: str) -> Any:
        if str(self._generated) not in sys.path:
            sys.path.insert(0, str(self._generated))
        return importlib.import_module(f"tickets.v1.{name}")

    @cached_property
    def _generated(self) -> Path:
        """A folder with Python's stubs, and with Node's scripts, packages and descriptors."""
        folder = self.folder / "clients"
        shutil.copytree(Path(__file__).with_name("node"), folder)
        (folder / "node_modules").symlink_to(tools.node_connect())
        google = Path(error_details_pb2.__file__).parents[2]
        sources = [tools.ROOT / "proto", tools.ROOT / "examples/tickets/proto"]
        sources += [tools.ROOT / "examples/bank/proto", google]
        protoc = [sys.executable, "-m", "grpc_tools.protoc", *(f"--proto_path={path}" for path in sources)]
        files = ["afdg/options.proto", "tickets/v1/tickets.proto"]
        run(*protoc, f"--python_out={folder}", f"--grpc_python_out={folder}", *files)
        # Otherwise, any module with this name would hide the stubs.
        (folder / "tickets/__init__.py").touch()
        files += ["bank/v1/bank.proto", "google/rpc/error_details.proto"]
        run(*protoc, "--include_imports", f"--descriptor_set_out={folder / 'descriptors.binpb'}", *files)
        return folder
