"""New servers of PostgreSQL and MariaDB. Each has the table `orders` in the database `shop`."""

import os
import pwd
import secrets
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from .commands import Command, quoted, run
from .ports import free_port
from .supervisor import Supervisor, environment

USER = "shop"
TABLE = "create table orders (id int primary key, item varchar(40) not null, cents int not null)"

# The item and the cents of each id.
Rows = dict[int, tuple[str, int]]


class Database:
    """A server from a root folder with Debian's packages. `name` is also the name of its connector."""

    name: str
    topic: str
    # Makes the client print only the values, separated by tabs.
    _batch_options: list[str]

    def __init__(self, supervisor: Supervisor, root: Path) -> None:
        self._supervisor = supervisor
        self._port, self._password = free_port(), secrets.token_hex(16)
        # A script that starts the database's own client.
        self.client = supervisor.folder / f"{self.name}-client"
        libraries = (
            [] if root == Path("/") else [*root.glob("usr/lib/*-linux-*"), *root.glob("lib/*-linux-*")]
        )
        self._libraries = {"LD_LIBRARY_PATH": ":".join(map(str, libraries))}
        self._folder = Path(
            supervisor.enter_context(tempfile.TemporaryDirectory(prefix=f"afdg-{self.name}-"))
        )
        self._options: dict[str, Any] = {"cwd": self._folder}
        # The servers refuse to run as root.
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(self._folder, nobody.pw_uid, nobody.pw_gid)
            self._options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}

    def variables(self) -> dict[str, str]:
        """Returns the variables that the connector's file names."""
        values = {"HOST": "127.0.0.1", "PORT": str(self._port), "USER": USER, "PASSWORD": self._password}
        return {f"{self.name.upper()}_{key}": value for key, value in values.items()}

    def sql(self, statements: str) -> str:
        return run("sh", self.client, *self._batch_options, stdin=statements, env=environment({}))

    def rows(self) -> Rows:
        lines = self.sql("select id, item, cents from orders").splitlines()
        return {int(key): (item, int(cents)) for key, item, cents in (line.split("\t") for line in lines)}

    def _prepare(self, *command: str | Path, stdin: str = "") -> None:
        run(*command, stdin=stdin, env=environment(self._libraries), **self._options)

    def _write_file(self, name: str, text: str) -> Path:
        file = self._folder / name
        file.write_text(text)
        # Only the server's user can enter the folder.
        file.chmod(0o644)
        return file

    def _start(
        self, server: Command, kill_signal: signal.Signals, client: Command, password_name: str
    ) -> None:
        self._supervisor.start(self.name, server, self._libraries, kill_signal, **self._options)
        variables = self._libraries | {password_name: self._password}
        exports = "".join(f"export {quoted([f'{name}={value}'])}\n" for name, value in variables.items())
        self.client.touch(0o700)
        self.client.write_text(f'#!/bin/sh\n{exports}exec {quoted(client)} "$@"\n')

        def answers() -> bool:
            done = subprocess.run(["sh", self.client], input=b"", capture_output=True, env=environment({}))
            return done.returncode == 0

        self._supervisor.wait(f"{self.name} answers", answers)
        self.sql(TABLE)


class Postgres(Database):
    name, topic = "postgres", "postgres.public.orders"
    _batch_options = [
        "--quiet",
        "--no-align",
        "--tuples-only",
        "--field-separator=\t",
        "--set=ON_ERROR_STOP=1",
    ]

    def __init__(self, supervisor: Supervisor, root: Path) -> None:
        super().__init__(supervisor, root)
        initdb = max(root.glob("usr/lib/postgresql/*/bin/initdb"), key=lambda path: float(path.parts[-3]))
        password = self._write_file("password", self._password)
        access = [f"--username={USER}", f"--pwfile={password}", "--auth=scram-sha-256"]
        self._prepare(initdb, "--pgdata=data", *access, "--no-sync", "--no-locale", "--encoding=UTF8")
        server = [str(initdb.with_name("postgres")), "-D", "data", "--fsync=off"]
        self._prepare(server[0], "--single", *server[1:], "postgres", stdin="create database shop")
        server += ["-h", "127.0.0.1", "-p", str(self._port), "-k", "", "--wal_level=logical"]
        psql = initdb.with_name("psql")
        # The folder lacks the packages that this machine has already.
        client = [str(psql if psql.exists() else "/" / psql.relative_to(root)), "--no-psqlrc"]
        client += ["--host=127.0.0.1", f"--port={self._port}", f"--username={USER}", "--dbname=shop"]
        # After SIGKILL, PostgreSQL would leave its shared memory behind.
        self._start(server, signal.SIGQUIT, client, "PGPASSWORD")


class MariaDb(Database):
    name, topic = "mariadb", "mariadb.shop.orders"
    _batch_options = ["--batch", "--skip-column-names"]

    def __init__(self, supervisor: Supervisor, root: Path) -> None:
        super().__init__(supervisor, root)
        options = ["--no-defaults", f"--basedir={root}/usr", f"--datadir={self._folder}/data"]
        options += [f"--tmpdir={self._folder}", "--skip-name-resolve", "--innodb-log-file-size=16M"]
        self._prepare(root / "usr/bin/mariadb-install-db", *options, "--skip-test-db")
        account = f"'{USER}'@'127.0.0.1'"
        privileges = "select, reload, show databases, replication slave, replication client"
        statements = [
            "create database shop character set utf8mb4",
            f"create user {account} identified by '{self._password}'",
            f"grant all on shop.* to {account}",
            f"grant {privileges} on *.* to {account}",
        ]
        setup = self._write_file("setup.sql", "".join(f"{statement};\n" for statement in statements))
        server = [f"{root}/usr/sbin/mariadbd", *options, f"--init-file={setup}"]
        server += ["--bind-address=127.0.0.1", f"--port={self._port}", f"--socket={self._folder}/socket"]
        server += ["--log-bin=binlog", "--binlog-format=ROW", "--server-id=1", "--default-time-zone=+00:00"]
        # For the MySQL connector (see workers.py). If the version names MariaDB, the connector asks for a
        # log without BEGIN events. It then stores positions within transactions, and can't resume there.
        server += ["--version=5.6.51-log"]
        client = [f"{root}/usr/bin/mariadb", "--no-defaults", "--default-character-set=utf8mb4"]
        client += ["--host=127.0.0.1", f"--port={self._port}", f"--user={USER}", "--database=shop"]
        self._start(server, signal.SIGKILL, client, "MYSQL_PWD")
