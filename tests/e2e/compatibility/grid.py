"""A grid of processes whose region nodes host the agents of the tests."""

import contextlib
import json
import re
import ssl
import urllib.request
from collections.abc import Callable
from typing import Any, Self

from compatibility.programs import Programs
from kafka_checks.wire import Connection
from support.grid import SECONDS_MAX, LocalGrid, wait_until

NODES = ["node-1", "node-2", "node-3"]
# The servers with a data folder. Each folder has its server's name.
STORING = ["catalog", *NODES]
REASON = "--reason=compatibility"
TIMEOUT = "--timeout=60s"


class Grid(LocalGrid):
    """`host` is the loopback address of the servers with a data folder."""

    def __init__(self, programs: Programs, host: str = "127.0.0.1") -> None:
        self.programs, self._host = programs, host
        super().__init__(programs.afdg, regions=2, kafka=True)

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.start_and_wait(*self.commands)
            on_failure.pop_all()
        return self

    def configure(self, server: str) -> list[Any]:
        for name in STORING:
            self.listen[name] = self.listen[name].replace("127.0.0.1", self._host)
        command = super().configure(server)
        return [self.programs.node, *command[-2:]] if server in NODES else command

    def start_and_wait(self, *names: str) -> None:
        """Starts servers, and waits until every region answers. Dead letters and stuck turns may exist."""

        def is_ready() -> bool:
            status = json.loads(self.execute("status", "-ojson").stdout or "{}")
            has_nodes = status.get("nodes_live") == len(NODES)
            return has_nodes and status["regions_with_leader"] == self.regions and self.run("agent", "list")

        self.start(*names)
        self.wait("the grid is ready", is_ready)

    def wait(self, what: str, condition: Callable[[], object], seconds: int = SECONDS_MAX) -> None:
        """Waits for a condition. Fails at once if a server has exited."""

        def is_met() -> object:
            ended = [name for name, process in self.running.items() if process.poll() is not None]
            assert not ended, f"{ended[0]} has exited:\n{self.log(ended[0])[-2000:]}"
            return condition()

        wait_until(what, is_met, seconds)

    def ask(self, *arguments: str) -> list[Any]:
        """Runs `afdg ARGUMENTS -o json`, and returns the printed values."""
        return json_values(self.output(*arguments, "-ojson"))

    def tell(self, verb: str, agent: str, method: str, *options: str, **request: object) -> Any:
        """Runs `afdg call` or `afdg send`, and returns the response."""
        return self.ask(verb, agent, method, json.dumps(request), TIMEOUT, *options)[0]

    def connect_kafka(self) -> Connection:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # The certificate is valid by the grid's clock, which this process does not share.
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        tls.load_cert_chain(self.admin / "tls.crt", self.admin / "tls.key")
        return Connection(self.kafka["extension"], tls=tls)

    def metrics(self, server: str) -> str:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.health[server]}/metrics", timeout=SECONDS_MAX) as response:
            return str(response.read().decode())


def json_values(text: str) -> list[Any]:
    """Parses a sequence of JSON values, each of which starts on a new line without indentation."""
    return [json.loads(part) for part in re.split(r'^(?=[\[{"])', text, flags=re.MULTILINE) if part]
