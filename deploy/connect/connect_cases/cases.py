"""The two worked cases. Each tells the user what it does."""

import json
import math
from collections.abc import Callable, Mapping

from . import software
from .commands import quoted
from .databases import Database, MariaDb, Postgres
from .export import Export, change_of
from .files import Files
from .installer import Installer
from .ports import free_port
from .stores import Bucket
from .supervisor import Supervisor
from .workers import Workers

LINES = ["first line", "second line", "third line"]
FIRST_ROWS = "insert into orders values (1, 'pen', 150), (2, 'ink', 400)"
CHANGES = [
    "insert into orders values (3, 'paper', 700)",
    "update orders set cents = 175 where id = 1",
    "delete from orders where id = 2",
]
OPERATIONS = {"r": "snapshot", "c": "insert", "u": "update", "d": "delete"}


class Case:
    """A development grid and two workers. `run` shows the result, and `follow` shows later changes."""

    def __init__(self, supervisor: Supervisor, installer: Installer) -> None:
        self._supervisor, self._installer = supervisor, installer
        self._afdg, self._endpoint = software.afdg(), f"127.0.0.1:{free_port()}"

    def run(self) -> None:
        raise NotImplementedError

    def follow(self) -> None:
        raise NotImplementedError

    def _start_connect(self, connectors: list[str], variables: Mapping[str, str]) -> Workers:
        jars = software.connect(self._installer)
        broker, console = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        print(f"Starting a grid, with the Kafka port {broker} and the console http://{console}")
        ready = self._supervisor.folder / "ready.json"
        options = [f"--listen={self._endpoint}", f"--kafka-listen={broker}", f"--console-listen={console}"]
        self._supervisor.start("grid", [self._afdg, "dev", *options, "--data=grid", f"--ready-file={ready}"])
        self._supervisor.wait("the grid is ready", ready.exists)

        print("Starting two workers of Kafka Connect")
        workers = Workers(self._supervisor, jars, [broker, broker], variables)
        workers.wait_until_ready()
        print("Creating the connectors, each through another worker")
        for connector, worker in zip(connectors, workers.running, strict=True):
            url = f"http://{workers.addresses[worker]}/connectors/{connector}/config"
            show(f"curl -X PUT --json {quoted([f'@{workers.file_of(connector)}'])} {url}")
            workers.create(connector, worker)
        workers.wait_for_tasks(*connectors)
        return workers

    def _invite(
        self, workers: Workers, topic: str, commands: list[str], show_news: Callable[[], None]
    ) -> None:
        print(f"\nEverything keeps running until Ctrl-C. The logs are in {self._supervisor.folder}.")
        print("Try this in another terminal:")
        for command in commands:
            show(command)
        show(quoted([self._afdg, "topic", "read", topic, "--endpoint", self._endpoint]))
        show(f"curl 'http://{workers.addresses[workers.running[0]]}/connectors?expand=status'")
        self._supervisor.wait("Ctrl-C", show_news, math.inf)


class FileCase(Case):
    """copies a local file through a topic into another file"""

    def run(self) -> None:
        self._files, self._shown = Files(self._supervisor.folder), 0
        self._workers = self._start_connect(["file-source", "file-sink"], self._files.variables())
        print(f"Writing {len(LINES)} lines to {self._files.input}")
        self._files.append(LINES)
        self._supervisor.wait("the lines are copied", lambda: set(self._files.copied()) == set(LINES))
        print(f"They have arrived through the topic `lines` in {self._files.output}:")
        self._show_new_lines()

    def follow(self) -> None:
        command = f"echo hello >> {quoted([self._files.input])}"
        self._invite(self._workers, "lines", [command], self._show_new_lines)

    def _show_new_lines(self) -> None:
        for line in self._files.copied()[self._shown :]:
            print(f"  {line}")
            self._shown += 1


class DatabasesCase(Case):
    """copies the changes of MariaDB and PostgreSQL through topics into S3"""

    def run(self) -> None:
        supervisor, installer = self._supervisor, self._installer
        weed = software.weed(installer)
        mariadb, postgres = software.mariadb(installer), software.postgres(installer)
        software.connect(installer)

        print("Starting SeaweedFS as the S3 server, MariaDB and PostgreSQL")
        self._bucket = Bucket(supervisor, weed, "archive")
        self._databases = databases = [MariaDb(supervisor, mariadb), Postgres(supervisor, postgres)]
        self._execute(FIRST_ROWS)
        variables = databases[0].variables() | databases[1].variables()
        self._workers = self._start_connect([database.name for database in databases], variables)

        print("Exporting the topics of both tables")
        self._exports = [self._start_export(database) for database in databases]
        self._wait_until_equal()
        for statement in CHANGES:
            self._execute(statement)
        self._wait_until_equal()
        for export in self._exports:
            rows = sorted((key, *values) for key, values in export.rows().items())
            print(f"The last change of each key in S3 equals the table, for {export.topic}: {rows}")

    def follow(self) -> None:
        statement = "insert into orders values (4, 'glue', 250)"
        commands = [f'echo "{statement}" | {quoted([database.client])}' for database in self._databases]
        self._invite(self._workers, Postgres.topic, commands, self._show_new_objects)

    def _execute(self, statement: str) -> None:
        print(f"In both databases: {statement}")
        for database in self._databases:
            database.sql(statement)

    def _start_export(self, database: Database) -> Export:
        export = Export(self._supervisor, self._afdg, self._endpoint, database.topic, self._bucket)
        show(quoted(["afdg", *export.arguments]))
        export.start()
        return export

    def _wait_until_equal(self) -> None:
        tables = [database.rows() for database in self._databases]

        def is_equal() -> bool:
            self._workers.wait_for_tasks(*(database.name for database in self._databases))
            self._show_new_objects()
            return [export.rows() for export in self._exports] == tables

        self._supervisor.wait("S3 has the rows of both tables", is_equal)

    def _show_new_objects(self) -> None:
        for export in self._exports:
            for name in export.read_new_objects():
                print(f"  {self._bucket.location}/{name}")
                for change in filter(None, map(change_of, export.objects[name])):
                    row = change["after"] or {"id": (change["before"] or {}).get("id")}
                    print(f"    {OPERATIONS.get(change['op'], change['op']):8} {json.dumps(row)}")


def show(command: str) -> None:
    print(f"  $ {command}")
