"""A grid is closed unless a rule opens it, or it serves only plain loopback."""

import ssl
import subprocess
from pathlib import Path
from typing import Any

import grpc
import httpx

from support import programs
from support.grid import REASON, Grid, Word
from support.kafka_wire import Connection
from support.updates import UPGRADE, restart
from support.waiting import SECONDS_MAX
from support.wire import field

SERVERS = ["catalog", "node-1", "extension"]
COUNTER = "counter.v1.Counter"
REFUSED = "NOT_AUTHENTICATED"


def small_grid(afdg: Path, **options: Any) -> Grid:
    grid = Grid(afdg, SERVERS, **options)
    grid.configure("catalog", bootstrap={"replicas": 1, "nodes": 1})
    return grid


def expose(grid: Grid, server: str) -> None:
    """Lets a server without TLS listen on all addresses."""
    grid.configure(server, listen=f"0.0.0.0:{grid.listen[server].rpartition(':')[2]}", plaintext=True)


def as_anonymous(grid: Grid, *arguments: Word) -> subprocess.CompletedProcess[str]:
    # This folder has the authority's certificate, and none of a client.
    trust: list[Word] = ["--tls", grid.folder / "certificates"] if grid.tls else []
    command = [grid.afdg, *arguments, "--endpoint", grid.listen["extension"], *trust]
    return subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX)


def is_open(grid: Grid) -> bool:
    return as_anonymous(grid, "call", f"{COUNTER}/one", "Get").returncode == 0


def rules_of(grid: Grid) -> list[str]:
    return [f"{rule['who']} {rule['may']}" for rule in grid.json("rule", "list")]


def test_a_new_grid_admits_only_its_administrator(afdg: Path) -> None:
    grid = small_grid(afdg, kafka=True, console=True, http_origins=["https://shop.example"])
    try:
        # Without a node, the cluster keeps its first format version.
        grid.start("catalog", "extension")
        grid.wait("the catalog answers", grid.status)
        assert grid.status()["format_version"] == 1 and REFUSED in as_anonymous(grid, "node", "list").stderr
        grid.start_and_wait("node-1")
        grid.wait_for_newest_format()
        assert rules_of(grid) == ["cert:admin admin"] and grid.status()["open_access"] is None
        grid.output("topic", "create", "orders", REASON)
        check_commands(grid)
        check_ports(grid)
        grid.fails("rule", "remove", "1", REASON, saying="lock you out")
        replace_the_administrator(grid)
    finally:
        grid.close()


def check_commands(grid: Grid) -> None:
    for command in [
        ["call", f"{COUNTER}/one", "Get"],
        ["agent", "inspect", f"{COUNTER}/one"],
        ["agent", "delete", f"{COUNTER}/one", REASON],
        ["backup", "create", grid.folder / "copy"],
        ["rule", "add", "anonymous", "admin", REASON],
        ["topic", "read", "orders"],
    ]:
        assert "no access rule allows you" in " ".join(as_anonymous(grid, *command).stderr.split()), command


def check_ports(grid: Grid) -> None:
    authority = grid.admin / "ca.crt"
    tls = ssl.create_default_context(cafile=authority)
    with httpx.Client(verify=tls, trust_env=False, timeout=SECONDS_MAX) as client:
        http, console = f"https://{grid.http['extension']}", f"https://{grid.console['extension']}"
        assert client.post(f"{http}/{COUNTER}/Get", json={"counter": "one"}).status_code == 401
        assert COUNTER not in client.get(f"{http}/openapi.json").text
        assert REFUSED in client.post(f"{console}/api/afdg.admin.v1.Cluster/ListNodes", json={}).text
    with Connection(grid.broker, tls=tls) as kafka:
        assert kafka.ask("Metadata", topics=None).topics == []
    credentials = grpc.ssl_channel_credentials(authority.read_bytes())
    with grpc.secure_channel(
        grid.listen["extension"], credentials, [("grpc.enable_http_proxy", 0)]
    ) as channel:
        reflection = channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
        assert reflection(iter([b""]), SECONDS_MAX).code() == grpc.StatusCode.UNAUTHENTICATED
        check = channel.unary_unary("/grpc.health.v1.Health/Check")
        assert check(field(1, COUNTER.encode()), SECONDS_MAX) == check(field(1, b"a.v1.B"), SECONDS_MAX)


def replace_the_administrator(grid: Grid) -> None:
    subprocess.run([grid.afdg, "tls", "client", grid.folder / "certificates", "ann"], check=True)
    grid.admin = grid.admin.with_name("ann")
    grid.fails("node", "list", saying="ACCESS_DENIED")
    grid.configure("catalog", add_admin="cert:ann")
    restart(grid, "catalog", grid.afdg)
    grid.repeat("rule", "remove", "1", REASON)
    assert rules_of(grid) == ["cert:ann admin"] and "add_admin" in grid.output("audit", "list", "-ojson")


def test_other_machines_need_a_rule_even_without_tls(afdg: Path) -> None:
    grid = small_grid(afdg, tls=False, is_ready=lambda grid: REFUSED in grid.execute("node", "list").stderr)
    expose(grid, "extension")
    with grid:
        grid.fails("node", "list", saying="add_admin")
        grid.configure("extension", listen=grid.listen["extension"])
        restart(grid, "extension", afdg)
        grid.wait("the grid is open on loopback", lambda: is_open(grid))


def test_a_development_grid_that_other_machines_reach_is_open_by_a_rule(afdg: Path) -> None:
    grid = small_grid(afdg, tls=False)
    listen = f"--listen=0.0.0.0:{grid.listen['extension'].rpartition(':')[2]}"
    others = [f"--{port}-listen=127.0.0.1:0" for port in ["console", "http", "kafka"]]
    try:
        grid.spawn("dev", [afdg, "dev", f"--data={grid.folder / 'dev'}", listen, *others])
        grid.wait("the grid answers", lambda: is_open(grid))
        assert rules_of(grid) == ["* admin"] and "rule 1" in grid.status()["open_access"]
    finally:
        grid.close()


def test_no_cluster_is_created_that_nobody_could_administer(afdg: Path) -> None:
    grid = small_grid(afdg, tls=False)
    try:
        expose(grid, "catalog")
        grid.start("catalog")
        assert grid.running["catalog"].wait(SECONDS_MAX) != 0 and "bootstrap.admins" in grid.log("catalog")
    finally:
        grid.close()


def test_an_open_cluster_gets_a_rule_that_its_backup_does_not_spread(afdg: Path, scratch: Path) -> None:
    backups = scratch / "backups"
    with small_grid(programs.imitate_earlier(afdg, scratch), tls=False) as old:
        old.answer("status", until=lambda status: status["format_version"] == 20)
        expose(old, "extension")
        for server in SERVERS:
            restart(old, server, afdg)
        old.wait("the updated servers are open", lambda: old.run("status") and old.call())
        assert "no rules" in old.status()["open_access"]
        old.repeat(*UPGRADE)
        old.wait_for_newest_format()
        assert rules_of(old) == ["* admin"] and is_open(old)
        assert "open to everyone by rule 1" in old.output("status")
        assert "open to everyone by rule 1" in old.output("doctor", "-ojson")
        old.fails("rule", "remove", "1", REASON, saying="lock you out")
        old.output("rule", "add", "token:report", "observe", REASON)
        old.output("backup", "create", backups)
    with small_grid(afdg, is_ready=lambda grid: grid.run("status")) as new:
        new.wait_for_newest_format()
        restored = new.execute("restore", backups, REASON)
        assert restored.returncode == 0 and "is not restored" in " ".join(restored.stderr.split()), restored
        assert rules_of(new) == ["cert:admin admin", "token:report observe"] and not is_open(new)
