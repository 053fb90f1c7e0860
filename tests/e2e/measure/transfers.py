"""Compares transactions between accounts with those of PostgreSQL, and prints `afdg bench --transfers`.

PostgreSQL has two standbys, either of which must sync each commit. pgbench calls a stored function, before
and after the grid is measured.
"""

import contextlib
import json
import os
import pwd
import re
import secrets
import signal
import statistics
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from measure.compare_speed import positive
from support import tools
from support.ports import LOOPBACK, free_address
from support.programs import argument_parser
from support.waiting import wait_until

ACCOUNTS = 10_000
IN_FLIGHT = 64
# The accounts are locked in the order of their ids, so that no transfer fails.
SCHEMA = f"""
create table accounts (id int primary key, cents bigint not null check (cents >= 0));
insert into accounts select id, 1000000000 from generate_series(0, {ACCOUNTS - 1}) id;
create function transfer(payer int, payee int) returns void language plpgsql as $$ begin
  update accounts set cents = cents + sign(payer - payee) where id = least(payer, payee);
  update accounts set cents = cents - sign(payer - payee) where id = greatest(payer, payee);
end $$;
"""
SCRIPT = f"""
\\set payer random(0, {ACCOUNTS - 1})
\\set payee (:payer + random(1, {ACCOUNTS - 1})) % {ACCOUNTS}
select transfer(:payer, :payee);
"""


class Postgres:
    """A primary and two standbys with default settings, which run until `stack` ends."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._stack, self._root, password = stack, tools.postgres(), secrets.token_hex(16)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "password").write_text(password)
        (folder / "script").write_text(SCRIPT)
        ports = [free_address(LOOPBACK).rpartition(":")[2] for _ in range(3)]
        variables = {"PGHOST": LOOPBACK, "PGPORT": ports[0], "PGUSER": "postgres", "PGPASSWORD": password}
        variables["LD_LIBRARY_PATH"] = ":".join(map(str, self._root.glob("usr/lib/*-linux-*")))
        self._options: dict[str, Any] = {"cwd": folder, "env": variables}
        # The servers refuse to run as root.
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(folder, nobody.pw_uid, nobody.pw_gid)
            self._options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        self._run("initdb", "--pgdata=0", "--username=postgres", "--pwfile=password", "--auth=scram-sha-256")
        self._start("0", ports[0], "--synchronous_standby_names=ANY 1 (*)")
        for name, port in zip("12", ports[1:], strict=True):
            self._run("pg_basebackup", f"--pgdata={name}", "--write-recovery-conf", "--checkpoint=fast")
            self._start(name, port)
        quorum = "select count(*) from pg_stat_replication where sync_state = 'quorum'"
        wait_until("both standbys follow", lambda: self._run("psql", "-Atc", quorum).strip() == "2")
        self._run("psql", "-c", SCHEMA)

    def measure(self, seconds: int) -> float:
        """Returns the transfers per second."""
        load = [f"--client={IN_FLIGHT}", "--jobs=2", f"--time={seconds}", "--protocol=prepared"]
        printed = self._run("pgbench", "--no-vacuum", "--file=script", *load)
        assert "number of failed transactions: 0 " in printed, printed
        [rate] = re.findall(r"^tps = ([\d.]+)", printed, re.MULTILINE)
        return float(rate)

    def _program(self, name: str) -> Path:
        # The folder lacks the packages that this machine has already.
        pattern = f"usr/lib/postgresql/*/bin/{name}"
        return max(self._root.glob(pattern), default=None) or max(Path("/").glob(pattern))

    def _run(self, name: str, *arguments: str) -> str:
        return str(subprocess.check_output([self._program(name), *arguments], text=True, **self._options))

    def _start(self, data: str, port: str, *settings: str) -> None:
        command = [self._program("postgres"), "-D", data, "-h", LOOPBACK, "-p", port, "-k", "", *settings]
        server = subprocess.Popen(command, stderr=subprocess.DEVNULL, **self._options)
        self._stack.enter_context(server)
        # After SIGKILL, PostgreSQL would leave its shared memory behind.
        self._stack.callback(server.send_signal, signal.SIGQUIT)
        probe = [self._program("pg_isready"), "--quiet", f"--port={port}"]
        wait_until(f"PostgreSQL {data} answers", lambda: subprocess.call(probe, **self._options) == 0)


def measure_postgres(seconds: int) -> list[float]:
    with contextlib.ExitStack() as stack:
        postgres = Postgres(stack)
        postgres.measure(1)
        return [postgres.measure(seconds) for _ in range(4)]


def main(words: list[str] | None = None) -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--seconds", type=positive, default=2, help="of each run")
    arguments = parser.parse_args(words)
    rates = measure_postgres(arguments.seconds)
    command = [arguments.afdg, "bench", "--transfers", f"--seconds={arguments.seconds}", "-ojson"]
    rows = [json.loads(line) for line in subprocess.check_output(command, text=True).splitlines()]
    rates += measure_postgres(arguments.seconds)
    for row in rows:
        text = f"{row['name']:26}{row['rate_per_s']:8,.0f}/s  p99 {row['p99_us'] / 1000:6.1f} ms"
        if ratios := row["round_ratios"]:
            text += f"  {row['ratio']:.2f} of {row['compared_with']} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        print(text)
    [own] = [row["rate_per_s"] for row in rows if row["name"] == "transactions"]
    median = statistics.median(rates)
    print(f"{'PostgreSQL':26}{median:8,.0f}/s  ({min(rates):,.0f} to {max(rates):,.0f})")
    print(f"transactions / PostgreSQL: {own / median:.2f}")


if __name__ == "__main__":
    main()
