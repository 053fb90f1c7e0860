"""Two distributed workers of Kafka Connect, with the files and servers of deploy/connect."""

import functools
import time

import pytest
from connect_cases.databases import MariaDb, Postgres
from connect_cases.files import Files
from connect_cases.stores import Bucket, Folder
from connect_cases.supervisor import Supervisor
from connect_cases.workers import Workers

from kafka_port.connect_table import Table
from kafka_port.grid import leader_of, running_grid
from kafka_port.topics import describe_partitions
from support import forms, tools

FILE_CONNECTORS = ["file-source", "file-sink"]
SINK_GROUP = "connect-file-sink"
# Without deploy/connect/worker.properties, a takeover needs five minutes.
TAKEOVER_SECONDS_MAX = 150


@pytest.fixture
def servers(full):
    """Installs the servers before the time limit starts."""
    tools.postgres()
    if full:
        tools.mariadb()
        tools.weed()


@pytest.mark.usefixtures("servers")
@forms.short_in_release
def test_connect_copies_a_file_and_follows_databases_while_processes_are_killed(afdg, full):
    with running_grid(afdg, full) as grid:
        with Supervisor(grid.folder) as supervisor:
            scenario = Scenario(grid, supervisor, full)
            faults = [functools.partial(scenario.kill_worker, table) for table in scenario.tables]
            if full:
                faults += [scenario.kill_leader, scenario.kill_exporters]
            # There is a first round of changes, and each fault has one before, during and after it.
            changes_per_round = (100_000 if full else 1_000) // (len(scenario.tables) * (1 + 3 * len(faults)))
            scenario.round_size = changes_per_round + -changes_per_round % 10

            scenario.wait_for_snapshots()
            for fault in faults:
                scenario.write_round()
                fault()
                scenario.write_round()
            repeated_lines = scenario.check_copy()
            repeated_changes = sum(table.check_export() for table in scenario.tables)
            scenario.reset_sink()
            if full:
                scenario.check_idle_slot()
                scenario.check_schema_history()
            scenario.check_secrets_and_text()
        changes = sum(table.changes for table in scenario.tables)
        takeovers = " and ".join(f"{seconds:.0f} s" for seconds in scenario.takeovers)
        print(
            f"{len(scenario.lines):,} lines ({repeated_lines:,} repeated), "
            f"{changes:,} changes ({repeated_changes:,} repeated), takeover after {takeovers}"
        )


class Scenario:
    """The short form follows PostgreSQL into a folder. The full one also follows MariaDB, and into S3."""

    def __init__(self, grid, supervisor, full):
        self.grid, self.supervisor = grid, supervisor
        self.files, self.lines = Files(grid.folder), []
        self.takeovers, self.round_size = [], 0
        databases = [Postgres(supervisor, tools.postgres())]
        if full:
            databases.append(MariaDb(supervisor, tools.mariadb()))
        store = Bucket(supervisor, tools.weed(), "archive") if full else Folder(grid.folder / "archive")
        self.tables = [Table(grid, supervisor, database, store) for database in databases]

        variables = self.files.variables()
        for database in databases:
            variables |= database.variables()
        brokers = [grid.kafka["extension-2"], grid.kafka["extension-3"]]
        self.workers = Workers(supervisor, tools.kafka_3(), brokers, variables)
        self.workers.wait_until_ready()
        self.connectors = FILE_CONNECTORS + [database.name for database in databases]
        for index, connector in enumerate(self.connectors):
            self.workers.create(connector, self.workers.running[index % 2])
        self.workers.wait_for_tasks(*self.connectors)

    def wait(self, what, condition):
        """Waits for a condition, but fails as soon as a task has failed."""

        def check():
            if condition():
                return True
            for connector in self.connectors:
                self.workers.worker_of(connector)
            return False

        self.supervisor.wait(what, check)

    def write_round(self):
        first = len(self.lines)
        self.lines += [f'line {number}: "quoted"' for number in range(first, first + self.round_size)]
        self.files.append(self.lines[first:])
        for table in self.tables:
            table.change(self.round_size)

    def wait_for_snapshots(self):
        """Debezium repeats a snapshot whose end it has not committed, and then misses deletions."""
        for table in self.tables:
            self.wait(f"the snapshot is in {table.topic}", table.has_snapshot)
            table.export.start()
        self.write_round()
        for table in self.tables:
            is_streaming = functools.partial(self.is_streaming, table.database.name)
            self.wait(f"{table.database.name} has committed the end of its snapshot", is_streaming)

    def is_streaming(self, connector):
        return any(not one["offset"].get("snapshot") for one in self.offsets(connector))

    def offsets(self, connector):
        return self.workers.request("GET", f"connectors/{connector}/offsets")["offsets"]

    def kill_worker(self, table):
        """Kills the worker that follows a table. The other one must take over all tasks."""
        for stopped in set(self.workers.addresses) - set(self.workers.running):
            self.workers.start(stopped)
            self.wait("both workers have tasks", lambda: self.busy_workers() == set(self.workers.addresses))
        victim = None

        def find_victim():
            nonlocal victim
            return (victim := self.workers.worker_of(table.database.name))

        self.wait(f"{table.database.name} runs", find_victim)
        self.write_round_until_it_arrives(table)
        self.workers.kill(victim)
        began = time.monotonic()
        self.wait("the other worker runs all tasks", lambda: self.busy_workers() == set(self.workers.running))
        self.takeovers.append(time.monotonic() - began)
        assert self.takeovers[-1] < TAKEOVER_SECONDS_MAX, self.takeovers

    def busy_workers(self):
        """Returns the workers that run tasks, and `None` if a task does not run."""
        return set(map(self.workers.worker_of, self.connectors))

    def kill_leader(self):
        table = self.tables[0]
        region = describe_partitions(self.grid, table.topic)[0]["region"]
        leader = leader_of(self.grid, region)
        self.write_round_until_it_arrives(table)
        self.grid.kill(leader)
        assert leader_of(self.grid, region) != leader
        self.grid.start(leader)

    def kill_exporters(self):
        for table in self.tables:
            self.wait(f"a part of {table.topic} is exported", table.export.read_new_objects)
        self.write_round_until_it_arrives(self.tables[0])
        for table in self.tables:
            table.export.kill()
            table.export.start()

    def write_round_until_it_arrives(self, table):
        """Returns while changes are on their way, so that a fault hits the middle of the work."""
        before = table.records_in_topic()
        self.write_round()
        self.wait(f"{table.topic} grows", lambda: table.records_in_topic() > before)

    def check_copy(self):
        """Checks that all lines have arrived in order, and returns the number of repeats."""
        self.wait("the file is copied", lambda: self.lines[-1] in self.files.copied())
        copied = self.files.copied()
        assert list(dict.fromkeys(copied)) == self.lines
        return len(copied) - len(self.lines)

    def reset_sink(self):
        """Deletes the sink's position in one partition, for which Connect sends OffsetDelete."""
        request = self.workers.request
        self.grid.answer("group", "describe", SINK_GROUP, until=lambda group: group["lag"] == 0)
        self.wait("the sink has a position", lambda: self.offsets("file-sink"))
        request("PUT", "connectors/file-sink/stop")
        self.wait("the sink has stopped", lambda: not request("GET", "connectors/file-sink/status")["tasks"])
        body = '{"offsets": [{"partition": {"kafka_topic": "lines", "kafka_partition": 0}, "offset": null}]}'
        request("PATCH", "connectors/file-sink/offsets", body)
        assert self.offsets("file-sink") == []
        self.files.output.write_text("")
        request("PUT", "connectors/file-sink/resume")
        self.check_copy()

    def check_idle_slot(self):
        """An idle table must not make PostgreSQL keep the log of other databases."""
        sql = self.tables[0].database.sql
        sql(
            "create database other;\n\\connect other\ncreate table numbers as select generate_series(1, 1000)"
        )
        written = sql("select pg_current_wal_lsn()").strip()
        query = f"select confirmed_flush_lsn >= '{written}' from pg_replication_slots"
        self.wait("the replication slot advances", lambda: sql(query).strip() == "t")

    def check_schema_history(self):
        """Debezium can't restart once retention has deleted a part of this topic."""
        topic = self.grid.answer("topic", "describe", "mariadb-schema-history")["topic"]
        century_ms = 100 * 365 * 24 * 3_600_000
        assert not topic["retain_bytes"] and (topic["retain_ms"] or century_ms) >= century_ms, topic

    def check_secrets_and_text(self):
        config = self.workers.request("GET", "connectors/postgres/config")
        assert config["database.password"] == "${env:POSTGRES_PASSWORD}"
        # This comes last, because the file source resumes at a wrong position after such characters.
        line = "ü 日本"
        self.files.append([line])
        self.wait("a line with other alphabets is copied", lambda: line in self.files.copied())
