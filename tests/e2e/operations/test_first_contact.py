"""Rules from a file, the number of agents, and what a client without TLS is told."""

import json
import subprocess

import grpc
import pytest

from support.grid import REASON, Grid

ADMIN = {"who": "cert:admin", "may": "admin"}
CALLERS = {
    "who": "jwt:*",
    "may": "call",
    "agents": "a.v1.B/{subject}",
    "methods": ["Z", "A"],
    "per_second_max": 5,
}
READERS = {"who": "token:billing", "may": "read", "names": "orders*"}


def test_an_operator_sets_up_a_new_grid(afdg):
    with Grid(afdg, http_origins=["https://shop.example.com"]) as grid:
        check_plaintext(grid)
        check_count(grid)
        check_rules(grid)
        certificates = grid.folder / "certificates"
        subprocess.run(["git", "init", "--quiet", certificates], check=True)
        assert subprocess.check_output(["git", "-C", certificates, "status", "--porcelain"]) == b""


def check_plaintext(grid):
    address = grid.listen["extension"]
    for command in [
        [grid.afdg, "status", "--endpoint", address],
        [grid.afdg, "doctor", "--endpoint", address],
        [
            "curl",
            "--silent",
            "--noproxy",
            "*",
            "--fail-with-body",
            "-d",
            "{}",
            f"http://{grid.http['extension']}/a.B/C",
        ],
    ]:
        done = subprocess.run(command, capture_output=True, text=True)
        assert done.returncode != 0 and "requires TLS" in " ".join((done.stdout + done.stderr).split()), done
        assert "NOT_A_PEER" not in done.stderr, done
    channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
    with channel, pytest.raises(grpc.RpcError) as refused:
        channel.unary_unary("/counter.v1.Counter/Get")(b"", timeout=60)
    assert (
        refused.value.code() == grpc.StatusCode.UNAUTHENTICATED and "requires TLS" in refused.value.details()
    )


def check_count(grid):
    assert grid.json("agent", "count") == {"total": 0, "types": {}}
    for key in ["a", "b/c"]:
        grid.output("call", f"counter.v1.Counter/{key}", "Add", '{"delta":1}')
    grid.output("call", "bank.v1.Account/a", "Deposit", '{"cents":1}')
    assert grid.json("agent", "count") == {
        "total": 3,
        "types": {"bank.v1.Account": 1, "counter.v1.Counter": 2},
    }
    assert grid.json("agent", "count", "--type=bank.v1.Account")["total"] == 1
    grid.fails("agent", "count", "--type=bank.v1.Acount", saying="bank.v1.Account")


def check_rules(grid):
    file = grid.folder / "rules.json"

    def apply(rules, *flags):
        file.write_text(json.dumps(rules, indent=1), encoding="utf-8-sig", newline="\r\n")
        return "rule", "apply", file, REASON, *flags

    def changes(rules, *flags):
        done = grid.json(*apply(rules, *flags))
        return len(done["added"]), len(done["removed"])

    assert changes([CALLERS, ADMIN], "--dry-run") == (1, 0) and len(grid.json("rule", "list")) == 1
    assert changes([CALLERS, ADMIN, CALLERS]) == (1, 0)
    assert changes([CALLERS, ADMIN]) == (0, 0)
    assert changes([ADMIN, READERS]) == (1, 1)
    listed = grid.json("rule", "list")
    assert changes(listed) == (0, 0)
    for wrong, text in [
        ([], "would let you, 'cert:admin', administer"),
        ([READERS], "would let you, 'cert:admin', administer"),
        ([ADMIN, CALLERS | {"method": ["A"]}], "unknown field `method`"),
        ([ADMIN, CALLERS, {"who": "jwt:*", "may": "call"}], "rule 3 of"),
        ([ADMIN, READERS | {"agents": "a.B/*"}], "rule 2 of"),
    ]:
        grid.fails(*apply(wrong), saying=text)
    assert grid.json("rule", "list") == listed
