"""`afdg sql` with the real DuckDB. The unit tests of cli/src/sql cover the conversion of values."""

import json
import signal
import subprocess
from decimal import Decimal

import psutil
import pytest

from support.grid import Grid
from support.waiting import SECONDS_MAX, wait_until

CUSTOMERS, ACCOUNTS = 'agents."shop.v1.Customer"', 'agents."bank.v1.Account"'
TOTALS = "select customer as key, sum(cents) as cents from topics.orders group by 1 having sum(cents) <> 0"
# It would end a statement, a name and a line.
ODD_NAME = "a\"'); drop table x;\n.exit\n--"


@pytest.fixture(autouse=True)
def home(duckdb, monkeypatch, scratch):
    """Gives DuckDB a file of settings that would end it."""
    monkeypatch.setenv("HOME", str(scratch))
    (scratch / ".duckdbrc").write_text(".exit\n")


def test_queries_read_agents_topics_and_system_tables(afdg, scratch):
    with Grid(afdg) as grid:
        grid.wait_for_newest_format()
        check_agents(grid, scratch)
        check_topics(grid)
        check_output(grid, scratch)
        check_errors(grid)
        check_rights(grid)
        assert not list(scratch.glob("afdg-sql-*"))


def check_agents(grid, scratch):
    assert rows(grid, f"from {CUSTOMERS}") == []
    assert "is empty" in error(grid, f"select total from {CUSTOMERS}")
    # The long list takes several pages.
    long = [{"date": 1000 * "x", "amount_cents": n} for n in range(1500)]
    agents = {f"shop.v1.Customer/c{n}": {"total": [{"cents": n}]} for n in range(50)}
    agents["shop.v1.Customer/long"] = {"purchases": long, "total": [{"cents": 2**53 + 1}]}
    agents["bank.v1.Account/odd"] = {
        "key": [1],
        "Note": ["upper"],
        "note": ["lower"],
        "bidder/ann": [{ODD_NAME: 2**64 - 1}],
        "bidder/bob": [{ODD_NAME: 1}],
    }
    lines = [json.dumps({"agent": name, "entities": entities}) for name, entities in agents.items()]
    (scratch / "agents.jsonl").write_text("\n".join(lines))
    grid.output("agent", "import", scratch / "agents.jsonl", "--unchecked", "--reason=test")

    query = f"select count(*), sum(total[-1].cents) from {CUSTOMERS}"
    assert rows(grid, query) == [(51, sum(range(50)) + 2**53 + 1)]
    assert rows(grid, f"select purchases from {CUSTOMERS} where key = 'long'") == [(long,)]
    label = ODD_NAME.replace("\n", "_")
    assert rows(grid, f"select key, key_2, note, note_2, bidder['ann'] from {ACCOUNTS}") == [
        ("odd", [1], ["lower"], ["upper"], [{label: 2**64 - 1}])
    ]


def check_topics(grid):
    for topic in ["deposits", "mixed", "empty"]:
        grid.output("topic", "create", topic, "--partitions=2")
    grid.output("topic", "create", "a-b.c", "--partitions=2", "--compact")
    for cents in [5, 7]:
        grid.output("call", "bank.v1.Account/ann", "DepositAndPublish", json.dumps({"cents": cents}))
    publish(grid, "deposits", "--header=afdg-message=bank.v1.Balance", "--key=bob", "\x08\x03")
    publish(grid, "a-b.c", "--key-separator==", 'ann={"city":"Oslo"}', 'ann={"city":"Lima"}', "bob={}")
    publish(grid, "a-b.c", "--tombstone", "bob")
    values = ['{"price":12345678901234567.89,"id":1}', '{"price":1,"id":"x","late":true}', "text"]
    publish(grid, "mixed", *values, json.dumps({ODD_NAME: ODD_NAME}))

    query = "select _message, cents, balance_cents from topics.deposits order by cents"
    assert rows(grid, query) == [
        ("bank.v1.Balance", 3, None),
        ("bank.v1.Deposited", 5, 5),
        ("bank.v1.Deposited", 7, 12),
    ]
    query = f"""
        with cities as (select _key as key, city from topics."a-b.c")
        select city, sum(cents) over (order by _offset), balance[-1], (select count(*) from cities)
        from topics.deposits join cities on key = _key join {ACCOUNTS} using (key)
        where _time > now() - interval 1 hour and not exists (from topics.empty) order by 2"""
    assert rows(grid, query) == [("Lima", 5, 12, 1), ("Lima", 12, 12, 1)]
    query = "select price, id, late, _value, columns('drop') from topics.mixed order by _offset"
    assert rows(grid, query) == [
        (Decimal("12345678901234567.89"), 1, None, None, None),
        (Decimal("1.00"), "x", True, None, None),
        (None, None, None, "text", None),
        (None, None, None, None, ODD_NAME),
    ]
    assert "different kinds in id." in grid.execute("sql", "from topics.mixed").stderr
    assert rows(grid, "select count(*) from topics.mixed", "--from=end") == [(0,)]
    names = ["groups", "dead_letters", "stuck_turns", "subscriptions", "indexes", "schedules", "topics"]
    counts = [f"(select count(*) from system.{name})" for name in [*names, "nodes", "regions"]]
    assert rows(grid, "select " + ", ".join(counts)) == [(0, 0, 0, 0, 0, 0, 4, 3, 3)]


def check_output(grid, scratch):
    (scratch / "query.sql").write_bytes(
        "select 'a,\"' || chr(27) as text,\r\n1.50 as n, null as o;".encode("utf-16")
    )
    assert grid.output("sql", f"@{scratch}/query.sql", "-ocsv") == 'text,n,o\n"a,""\x1b",1.50,\n'
    table = grid.output("sql", f"@{scratch}/query.sql")
    assert table.split() == ["text", "n", "o", 'a,"\\u{1b}', "1.50", "NULL"]
    piped = subprocess.run(
        grid.command("sql", "-ocsv"), input="\ufeffselect '\n.exit\n' as a", text=True, capture_output=True
    )
    assert piped.stdout == 'a\n"\n.exit\n"\n', piped.stderr

    database = scratch / "kept.duckdb"
    assert rows(grid, "select count(*) from topics.deposits", f"--database={database}") == [(3,)]
    shell = ["duckdb", "-no-init", "-csv", "-noheader", database, "select sum(cents) from topics.deposits"]
    assert subprocess.check_output(shell, text=True) == "15\n"


def check_errors(grid):
    assert f"did you mean {CUSTOMERS}?" in error(grid, "from agents.Customer")
    assert "did you mean topics.deposits?" in error(grid, "from deposit")
    assert "there is no table" in error(grid, 'from topics."x""; select 1; --"')
    assert "double quotes" in error(grid, "from agents.shop.v1.Customer")
    assert "line 2, column 1" in error(grid, "select 1;\n.exit")
    assert "must be a SELECT" in error(grid, "create table a as select 1")
    assert "standard input" in error(grid, "from read_csv('/dev/stdin')")
    assert "reads only topics" in error(grid, f"from {CUSTOMERS}", "--follow")
    assert "compacted" in error(grid, "from topics.deposits", "--follow", "--into=mixed")
    assert "several rows" in error(grid, "select 1 as key from topics.deposits", "--follow")
    query = "select bool_or(value::boolean) from duckdb_settings() where name like 'auto%_known_extensions'"
    assert rows(grid, query) == [(False,)]


def check_rights(grid):
    """Replaces the administrator by a client who may read one type and one topic."""
    grid.output("rule", "add", "cert:admin", "admin", "--reason=test")
    grid.output("rule", "add", "cert:report", "call", "shop.v1.Customer/*", "--reason=test")
    grid.output("rule", "add", "cert:report", "call", "bank.v1.Account/a*", "--reason=test")
    grid.output("rule", "add", "cert:report", "read", "mixed", "--reason=test")
    subprocess.run([grid.afdg, "tls", "client", grid.folder / "certificates", "report"], check=True)
    grid.admin = grid.admin.with_name("report")
    query = f"select count(*) from {CUSTOMERS}, topics.mixed"
    wait_until("the extension has the rules", lambda: grid.run("sql", query))
    assert rows(grid, query) == [(51 * 4,)]
    for table in [ACCOUNTS, "topics.deposits", "system.dead_letters"]:
        assert "no access rule allows you" in error(grid, f"from {table}")


@pytest.mark.release
def test_a_followed_query_is_exact_after_failures(afdg, scratch):
    with Grid(afdg, tls=False) as grid:
        grid.wait_for_newest_format()
        grid.output("topic", "create", "orders", "--partitions=2", "--retain=forever")
        grid.output("topic", "create", "totals", "--partitions=2", "--compact")
        grid.output("topic", "create", "large", "--partitions=2")
        table = grid.command("sql", "--follow", "--into=totals", TOTALS)
        large = "select customer as key, cents from topics.orders where cents >= 10"
        stream = grid.command("sql", "--follow", "--append", "--group=g", "--into=large", large)

        def order(customer, cents, *options, **fields):
            publish(grid, "orders", *options, json.dumps({"customer": customer, "cents": cents, **fields}))

        def wait_for(topic, expected):
            query = f"select _key, cents from topics.{topic} order by all"
            wait_until(
                f"{topic} has {expected}", lambda: grid.run("sql", query) and rows(grid, query) == expected
            )

        # The columns of the empty topic are not known yet.
        jobs = [subprocess.Popen(table), subprocess.Popen(stream)]
        order("ann", 10)
        order("bob", 5)
        wait_for("totals", [("ann", 10), ("bob", 5)])
        wait_until("the stream has committed", lambda: rows(grid, "select lag from system.groups") == [(0,)])

        children = [child for job in jobs for child in psutil.Process(job.pid).children()]
        for job in jobs:
            job.kill()
        assert children and not psutil.wait_procs(children, SECONDS_MAX)[1]
        assert not list(scratch.glob("afdg-sql-*"))
        order("bob", -5)
        order("cy", 20)
        jobs = [subprocess.Popen(table), subprocess.Popen(stream)]
        wait_for("totals", [("ann", 10), ("cy", 20)])

        grid.kill("node-1", "extension")
        grid.start("extension")
        wait_until("the grid answers", lambda: grid.run("topic", "describe", "orders"))
        grid.output("topic", "update", "orders", "--partitions=3", "--reason=test")
        order("cy", 30, "--partition=2", late=True)
        wait_for("totals", [("ann", 10), ("cy", 50)])
        wait_for("large", [("ann", 10), ("cy", 20), ("cy", 30)])
        for job in jobs:
            job.send_signal(signal.SIGINT)
        assert [job.wait(SECONDS_MAX) for job in jobs] == [0, 0]
        # Neither the restart nor the new column has published an unchanged row.
        assert grid.output("topic", "read", "totals").count('"key":"ann"') == 1

        printing = subprocess.Popen(grid.command("sql", "--follow", "-ocsv", TOTALS), stdout=subprocess.PIPE)
        first = {printing.stdout.readline() for _ in range(3)}
        assert first == {b"_change,key,cents\n", b"set,ann,10\n", b"set,cy,50\n"}
        order("ann", -10)
        assert printing.stdout.readline() == b"deleted,ann,\n"


def test_a_missing_or_old_duckdb_is_explained(afdg, scratch):
    def printed():
        done = subprocess.run(
            [afdg, "sql", "select 1"], env={"PATH": scratch}, text=True, capture_output=True
        )
        assert done.returncode == 1
        return done.stderr

    assert "conda-forge duckdb-cli" in printed()
    (scratch / "duckdb").write_text("#!/bin/sh\necho v1.1.3\n")
    (scratch / "duckdb").chmod(0o755)
    assert "needs DuckDB 1.5 or later" in printed()


def publish(grid, *arguments):
    grid.output("topic", "publish", *arguments)


def rows(grid, query, *options):
    lines = grid.output("sql", query, "-ojson", *options).splitlines()
    return [tuple(json.loads(line, parse_float=Decimal).values()) for line in lines]


def error(grid, query, *options):
    done = grid.execute("sql", query, "-ojson", *options)
    assert done.returncode != 0 and not done.stdout, done.stdout
    # Warnings come first.
    return json.loads(done.stderr.splitlines()[-1])["message"]
