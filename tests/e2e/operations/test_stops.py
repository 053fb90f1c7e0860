"""Region nodes that are told to stop together take turns, and operators can ask the same question."""

import subprocess

import pytest

from support.grid import NODES, REASON, SPARE_NODE, Grid
from support.waiting import SECONDS_MAX

pytestmark = pytest.mark.release

WAITS = "the node continues until it can stop safely"


def exited(grid):
    return [node for node in NODES if grid.running[node].poll() is not None]


def test_nodes_that_all_get_a_signal_take_turns(afdg):
    grid = Grid(afdg, tls=False)
    grid.configure(*NODES, stop_wait_ms=600_000)
    with grid:
        grid.repeat("node", "may-stop", "node-1")
        grid.may_exit = set(NODES)
        for node in NODES:
            grid.running[node].terminate()
        grid.wait("two nodes wait", lambda: sum(WAITS in grid.log(node) for node in NODES) >= 2)
        waiting, calls = set(NODES), 0
        while waiting:
            grid.wait("one node has stopped", lambda: exited(grid))
            [stopped] = exited(grid)
            waiting.remove(stopped)
            for key in range(10):
                calls += 1
                grid.output("call", f"counter.v1.Counter/{key}", "Add", '{"delta":1}')
            other = min(set(NODES) - {stopped})
            assert not grid.run("node", "may-stop", other)
            assert exited(grid) == [stopped] and grid.running[stopped].returncode == 0
            grid.start(stopped)
        grid.output("status", "--wait")
        assert (
            sum(int(grid.json("call", f"counter.v1.Counter/{key}", "Get")["value"]) for key in range(10))
            == calls
        )


def test_a_node_stops_when_its_time_is_over_or_the_catalog_is_gone(afdg):
    grid = Grid(afdg, tls=False)
    grid.configure("node-2", stop_wait_ms=2_000)
    grid.configure("node-3", stop_wait_ms=600_000)
    with grid:
        grid.kill("node-1")
        expected = "would lose its majority, because node-1 is down"
        grid.wait(
            "node-2 is needed",
            lambda: expected in " ".join(grid.execute("node", "may-stop", "node-2").stdout.split()),
        )
        late = grid.execute("status", "--wait", "--timeout=3s")
        assert late.returncode == 1 and "waiting: " in late.stderr and "impaired" in late.stdout, late
        grid.running["node-2"].terminate()
        assert grid.running["node-2"].wait(SECONDS_MAX) == 0
        assert "'stop_wait_ms' is over" in grid.log("node-2")

        grid.kill("catalog")
        grid.running["node-3"].terminate()
        assert grid.running["node-3"].wait(SECONDS_MAX) == 0
        assert "the catalog does not answer" in grid.log("node-3")
        grid.kill("extension")
        for command in [["node", "drain", "--above=node-2"], ["catalog", "remove", "--above=1"]]:
            assert not grid.run(*command, REASON) and grid.run(*command, "--unless-down", REASON)


def test_a_node_that_has_left_is_not_in_the_table(afdg):
    grid = Grid(afdg, spare=[SPARE_NODE], tls=False)
    grid.configure("catalog", dead_after_ms=4_000)
    with grid:
        grid.start(SPARE_NODE)
        grid.repeat("node", "drain", SPARE_NODE, "--wait", REASON)
        grid.kill(SPARE_NODE)
        grid.repeat("node", "list", until=lambda table: SPARE_NODE not in table)
        assert [node["name"] for node in grid.json("node", "list") if node["has_left"]] == [SPARE_NODE]
        servers = grid.json("cluster", "servers")
        assert [server["name"] for server in servers] == ["1", *NODES, "extension"]
        assert {f"afdg {server['version']}\n" for server in servers} == {
            subprocess.check_output([afdg, "--version"], text=True)
        }


def test_a_node_that_waits_for_a_removed_one_does_not_wait_for_the_usual_repair(afdg):
    grid = Grid(afdg, spare=[SPARE_NODE], tls=False)
    grid.configure("catalog", dead_after_ms=4_000)
    removed = ["node-1", "node-2"]
    grid.configure(*removed, stop_wait_ms=600_000)
    with grid:
        grid.start(SPARE_NODE)
        grid.answer(
            "node", "list", until=lambda nodes: [node["replicas"] >= 2 for node in nodes] == [True] * 4
        )
        for node in removed:
            grid.running[node].terminate()
        assert [grid.running[node].wait(SECONDS_MAX) for node in removed] == [0, 0]
        assert any(WAITS in grid.log(node) for node in removed)
        for key in range(20):
            grid.output("call", f"counter.v1.Counter/{key}", "Add", '{"delta":1}')
