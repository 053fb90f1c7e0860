"""A cluster of distributed Connect workers, configured through REST."""

import functools
import json
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from . import CONFIGS, Failure
from .commands import curl
from .ports import free_port
from .supervisor import Supervisor

JAVA_OPTIONS = [
    # These three shorten the start.
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Xmx768m",
    "-Dlog4j2.level=WARN",
    "-Dfile.encoding=UTF-8",
]
MAIN_CLASS = "org.apache.kafka.connect.cli.ConnectDistributed"
# The installed jars lack Debezium's MariaDB connector. Its MySQL connector has the same settings.
MARIADB_CLASS = "io.debezium.connector.mariadb.MariaDbConnector"
MYSQL_CLASS = "io.debezium.connector.mysql.MySqlConnector"


class Workers:
    """Starts one worker for each broker. `variables` are those that the connectors' files name."""

    def __init__(
        self, supervisor: Supervisor, jars: Path, brokers: Sequence[str], variables: Mapping[str, str]
    ) -> None:
        self._supervisor, self._jars, self._variables = supervisor, jars, dict(variables)
        self._brokers = {f"worker-{number}": broker for number, broker in enumerate(brokers, 1)}
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in self._brokers}
        self.running: list[str] = []
        self._config = supervisor.folder / "worker.properties"
        # All these plugins have manifests, which saves a scan of the jars.
        self._config.write_text(
            (CONFIGS / "worker.properties").read_text() + "plugin.discovery=service_load\n"
        )
        for name in self._brokers:
            self.start(name)

    def start(self, worker: str) -> None:
        java = ["java", *JAVA_OPTIONS, f"-Djava.io.tmpdir={self._supervisor.folder}"]
        own = {"BROKER": self._brokers[worker], "LISTENER": f"http://{self.addresses[worker]}"}
        command = [*java, "-cp", f"{self._jars}/*", MAIN_CLASS, str(self._config)]
        self._supervisor.start(worker, command, self._variables | own)
        self.running.append(worker)

    def kill(self, worker: str) -> None:
        self._supervisor.kill(worker)
        self.running.remove(worker)

    def wait_until_ready(self) -> None:
        for worker in self.running:
            self.request("GET", "health", through=worker)

    def create(self, connector: str, through: str) -> None:
        """Creates a connector from its file."""
        self.request("PUT", f"connectors/{connector}/config", f"@{self.file_of(connector)}", through)

    def file_of(self, connector: str) -> Path:
        """Returns a connector's file, or a copy with a class that these workers have."""
        file = CONFIGS / f"connectors/{connector}.json"
        if MARIADB_CLASS not in file.read_text():
            return file
        copy = self._supervisor.folder / file.name
        copy.write_text(file.read_text().replace(MARIADB_CLASS, MYSQL_CLASS))
        return copy

    def wait_for_tasks(self, *connectors: str) -> None:
        for connector in connectors:
            self._supervisor.wait(f"{connector} runs", functools.partial(self.worker_of, connector))

    def worker_of(self, connector: str) -> str | None:
        """Returns the worker that runs a connector's task, if any does. Fails if the task has failed."""
        status = self.request("GET", f"connectors/{connector}/status")
        for part in [status["connector"], *status["tasks"]]:
            if part["state"] == "FAILED":
                raise Failure(f"the connector {connector} has failed:\n{part.get('trace')}")
        addresses = {task["worker_id"] for task in status["tasks"] if task["state"] == "RUNNING"}
        return next((worker for worker in self.running if self.addresses[worker] in addresses), None)

    def request(self, method: str, path: str, body: str | None = None, through: str | None = None) -> Any:
        """Sends a request with curl, and returns the answer. Retries while workers start or rebalance."""
        url = f"http://{self.addresses[through or self.running[0]]}/{path}"
        data = ["--header", "Content-Type: application/json", "--data", body] if body else []
        command = curl("--request", method, *data, "--write-out", "\n%{http_code}", url)
        answer = ""

        def succeeds() -> bool:
            nonlocal answer
            done = subprocess.run(command, capture_output=True, encoding="utf-8")
            answer, _, status = (done.stderr + done.stdout).rpartition("\n")
            if status == "400":
                raise Failure("the worker has refused it")
            return status.startswith("2")

        try:
            self._supervisor.wait("a successful answer", succeeds)
        except Failure as failure:
            raise Failure(f"{method} {url}: {failure}\nThe last answer: {answer}") from None
        return json.loads(answer or "null")
