"""A standalone worker of Kafka Connect, with the files in connect-config."""

import collections
import contextlib
import json
import os
import pathlib
import secrets
import shutil
import subprocess
import tempfile

import tools
from kafka_checks.grid import HERE

CONFIGS = ["worker", "file-source", "file-sink", "postgres-source"]
CHANGES = "shop.public.orders"
START_SECONDS_MAX = 240


def check(grid):
    """Kafka Connect copies a file, and Debezium follows PostgreSQL."""
    lines, rows = (100_000, 10_000) if grid.full else (1_000, 100)
    environment = os.environ | {
        "BROKER": grid.broker,
        "PGUSER": "postgres",
        "PGPASSWORD": secrets.token_hex(),
    }
    environment["PGHOST"], environment["PGPORT"] = grid.spare_address.split(":")
    source, sink = grid.folder / "in.txt", grid.folder / "out.txt"
    source.touch()

    def copy_lines(numbers):
        with source.open("a", encoding="utf-8") as file:
            file.writelines(f'line {number}: "ü" 日本\n' for number in numbers)
        size = source.stat().st_size
        grid.wait(
            "the file is copied", lambda: sink.exists() and sink.stat().st_size >= size, START_SECONDS_MAX
        )
        assert sink.read_bytes() == source.read_bytes()

    with postgres(grid, environment) as sql:
        sql("create table orders (id int primary key, cents int)")
        sql(f"insert into orders select n, n from generate_series(1, {rows}) n")
        main = "org.apache.kafka.connect.cli.ConnectStandalone"
        command = grid.java(
            "-Dlog4j2.level=WARN", "-Dfile.encoding=UTF-8", "-cp", tools.kafka_3() / "*", main
        )
        files = [HERE / f"connect-config/{name}.properties" for name in CONFIGS]
        grid.spawn("connect", command + files, env=environment)
        copy_lines(range(lines // 2))
        follow_table(grid, sql, {"r": rows})
        sql("update orders set cents = cents + 7 where id % 2 = 0")
        sql("delete from orders where id <= 10")
        sql("insert into orders values (0, 500)")
        copy_lines(range(lines // 2, lines))
        follow_table(grid, sql, {"r": rows, "u": rows // 2, "d": 10, "tombstone": 10, "c": 1})
        grid.json("group", "describe", "connect-file-sink", until=lambda group: group["lag"] == 0)
    return f"{lines:,} lines copied, {rows:,} rows and their changes followed"


def follow_table(grid, sql, operations):
    """Checks that the topic gets these numbers of operations, and that they result in the table's rows."""
    total = sum(operations.values())
    grid.wait(f"the topic has {operations}", lambda: sum(grid.end_offsets(CHANGES).values()) >= total)
    table, seen = {}, collections.Counter()
    for record in grid.records(CHANGES):
        change = {"op": "tombstone"} if record.value() is None else json.loads(record.value())["payload"]
        seen[change["op"]] += 1
        table[json.loads(record.key())["payload"]["id"]] = change.get("after")
    assert seen == operations, seen
    stored = json.loads(sql("select json_agg(orders order by id) from orders"))
    assert [row for _, row in sorted(table.items()) if row] == stored


@contextlib.contextmanager
def postgres(grid, environment):
    """Runs a new PostgreSQL server, and yields a function that runs a statement."""
    programs = tools.postgres()
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as folder, (grid.folder / "postgres.log").open("a") as log:

        def run(program, *arguments):
            command = [programs / program, "--pgdata=data", *arguments]
            subprocess.run(
                command, user=user, cwd=folder, env=environment, stdout=log, stderr=log, check=True
            )

        if user:
            shutil.chown(folder, user)
        pathlib.Path(folder, "password").write_text(environment["PGPASSWORD"])
        access = ["--username=postgres", "--pwfile=password", "--auth=scram-sha-256"]
        run("initdb", *access, "--no-sync", "--no-locale", "--encoding=UTF8")
        run("pg_ctl", "start", "-o", f"-h 127.0.0.1 -k {folder} -c wal_level=logical -c fsync=off")
        try:
            yield lambda sql: subprocess.check_output([programs / "psql", "-XAtc", sql], env=environment)
        finally:
            # Errors about the lost database would hide the cause of a failure in Connect's log.
            grid.kill_clients()
            run("pg_ctl", "stop", "--mode=immediate")
