"""A grid that runs the same workflows in Rust, Python and TypeScript, and the provider that they ask."""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import shutil
import threading
from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus
from pathlib import Path

import psutil

from support.grid import PEER_TOKEN, Grid
from support.servers import QuietHandler, serve
from support.tools import ROOT
from workers.client import Client
from workers.grid import wait_until_ready, workers_of
from workers.project import Project

LANGUAGES = ["rust", "python", "typescript"]
KINDS = ["Releasing", "Holding"]
RUST_PROTO = ROOT / "tests/conformance/proto/rust"


class Provider:
    """Answers `GET /WORKFLOW/ACTION?KEY` once the test has allowed it. Until then, `flaky` gets a 503."""

    def __init__(self) -> None:
        self.keys = collections.defaultdict[str, list[str]](list)
        self._allowed: set[str] = set()
        self._changed = threading.Condition()
        self._is_closed = False

    @contextlib.contextmanager
    def serve(self) -> Iterator[str]:
        provider = self

        class Handler(QuietHandler):
            def do_GET(self) -> None:
                is_allowed = provider._wait(*self.path.split("?"))
                self.send_response(HTTPStatus.OK if is_allowed else HTTPStatus.SERVICE_UNAVAILABLE)
                self.end_headers()

        with serve(Handler) as url:
            try:
                yield url
            finally:
                self._is_closed = True
                self.allow("")

    def allow(self, path: str) -> None:
        with self._changed:
            self._allowed.add(path)
            self._changed.notify_all()

    def _wait(self, path: str, key: str) -> bool:
        with self._changed:
            self.keys[path].append(key)
            self._changed.wait_for(
                lambda: path in self._allowed or self._is_closed or path.endswith("/flaky")
            )
            return path in self._allowed


class Flows:
    """By default, the grid has one region, so that a fault of its leader hits all workflows."""

    PROGRAMS = ("flows.py", "flows.ts")
    # The last agent type of each program.
    KIND = "Holding"

    def __init__(self, afdg: Path, folder: Path, regions: int = 1, spare: Sequence[str] = ()) -> None:
        self.program, self.provider, self.url = afdg.with_name("afdg-conformance"), Provider(), ""
        self.project = Project(afdg, folder, *self.PROGRAMS)
        self.project.write_proto()
        shutil.copytree(RUST_PROTO, self.project.proto / "rust")
        self.grid = Grid(
            afdg, spare=spare, tls=False, regions=regions, is_ready=self._has_all_types, pause_seconds=0.05
        )
        self.set_environment()
        self.client = Client(self.grid.listen["extension"], self.project)
        self.pool = concurrent.futures.ThreadPoolExecutor(64)
        # A call in the background can last as long as its test.
        self.ended = threading.Event()
        self._numbers = itertools.count()

    @contextlib.contextmanager
    def running(self) -> Iterator["Flows"]:
        with self.provider.serve() as self.url, self.grid:
            self.grid.wait_for_newest_format()
            try:
                yield self
            finally:
                self.ended.set()
        self.pool.shutdown(wait=False, cancel_futures=True)

    def set_environment(self, **variables: str) -> None:
        """Takes effect at the next start of each node."""
        words = [f"{name}={value}" for name, value in {"AFDG_PEER_TOKEN": PEER_TOKEN, **variables}.items()]
        for node in [*self.grid.nodes, *self.grid.spare]:
            flags = ["--config", self.grid.folder / f"{node}.toml", "--workers=1", *self.project.flags]
            commands = self.grid.spare if node in self.grid.spare else self.grid.commands
            commands[node] = ["env", *words, self.program, *flags]

    def roll(self, **variables: str) -> None:
        """Restarts one node after the other, with these variables."""
        self.set_environment(**variables)
        for node in self.grid.nodes:
            self.grid.kill(node)
            self.grid.start(node)
            wait_until_ready(self.grid, node)

    def agents(self, kinds: list[str] = KINDS, languages: list[str] = LANGUAGES) -> list["Agent"]:
        """Returns a new agent for each language and kind."""
        pairs = itertools.product(languages, kinds)
        return [Agent(self, f"{language}.v1.{kind}", f"key{next(self._numbers)}") for language, kind in pairs]

    def leader(self) -> str:
        return str(
            self.grid.answer("region", "list", until=lambda all_: all_[0]["leader_name"])[0]["leader_name"]
        )

    def kill_leader(self) -> None:
        node = self.leader()
        self.grid.kill(node)
        self.grid.start(node)
        wait_until_ready(self.grid, node)

    def kill_workers(self) -> None:
        for worker in workers_of(self.grid, self.leader()):
            with contextlib.suppress(psutil.NoSuchProcess):
                worker.kill()

    def _has_all_types(self, grid: Grid) -> bool:
        listed = grid.execute("type", "list").stdout
        return all(f"{language}.v1.{self.KIND}" in listed for language in LANGUAGES)


class Agent:
    def __init__(self, flows: Flows, agent_type: str, key: str) -> None:
        self.name, self._flows, self._key = f"{agent_type}/{key}", flows, key
        self._log = f"{agent_type.rpartition('.')[0]}.Holding/{key}-note"

    def run(self, flow: str, number: int = 0, asks: bool = True, until: threading.Event | None = None) -> str:
        fields = {"flow": flow, "text": f"{self._flows.url}/{self._key}" if asks else "", "number": number}
        return str(self._flows.client.call_with_retries(self.name, "Run", until=until, **fields).value)

    def start(self, flow: str, number: int = 0) -> concurrent.futures.Future[str]:
        return self._flows.pool.submit(self.run, flow, number, until=self._flows.ended)

    def send(self, flow: str) -> None:
        request = {"flow": flow, "text": f"{self._flows.url}/{self._key}"}
        self._flows.grid.output("send", self.name, "Run", json.dumps(request))

    def until(self, condition: Callable[[], object]) -> None:
        self._flows.grid.wait(f"{self.name} has gone on", condition)

    def allow(self, *actions: str) -> None:
        for action in actions:
            self._flows.provider.allow(f"/{self._key}/{action}")

    def keys(self, action: str) -> list[str]:
        """Returns the idempotency keys of the action's requests so far."""
        return list(self._flows.provider.keys.get(f"/{self._key}/{action}", []))

    def until_asked(self, *actions: str) -> None:
        self._flows.grid.wait(f"{self.name} asks for {actions}", lambda: all(map(self.keys, actions)))

    def notes(self) -> str:
        """Returns what the workflow has told the agent that keeps its notes."""
        return str(self._flows.client.call_with_retries(self._log, "Run", flow="notes").value)

    def until_noted(self, notes: str) -> None:
        self._flows.grid.wait(f"{self.name} has noted '{notes}'", lambda: self.notes() == notes)

    def until_waiting(self, count: int = 1) -> list[dict]:
        """Waits until this many of the agent's messages wait, and returns them."""
        command = ["message", "list", "--agent", self.name, "--state", "waiting"]
        return self._flows.grid.lines(*command, until=lambda messages: len(messages) == count)

    def until_described(self, condition: Callable[[dict], object]) -> dict:
        """Waits until the description of the agent's only message meets the condition, and returns it."""
        grid = self._flows.grid
        [message] = grid.lines(
            "message", "list", "--agent", self.name, until=lambda messages: len(messages) == 1
        )
        return grid.answer("message", "describe", message["message_id"], until=condition)

    def open_promise(self) -> str:
        return str(self.until_described(lambda message: message["promises"])["promises"][0]["id"])

    def complete_promise(self, value: str) -> None:
        self._flows.grid.repeat("complete", self.open_promise(), value)

    def history(self) -> list[dict]:
        """Returns the finished workflows with their timelines, newest first."""
        return self._flows.grid.lines("message", "history", "--agent", self.name, "--full")
