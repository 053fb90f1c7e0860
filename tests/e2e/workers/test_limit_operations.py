"""Named limits and expiry with cancellations, restarts, splits, backups and access rules."""

import subprocess
from pathlib import Path

import pytest

from support.grid import REASON, SERVERS, Grid
from support.waiting import SECONDS_MAX
from workers.writers import LIMIT, Writers


def test_cancelled_actions_leave_the_queue_and_return_their_permits(writers: Writers) -> None:
    writers.set_limit("--at-once=1")
    holder, *cancelled, last = writers.writers(5)
    results = []
    for count, writer in enumerate([holder, *cancelled, last]):
        results.append(writer.start("" if writer is holder else 0, limit=LIMIT))
        writers.until_limit_has(running=1, waiting=count)
    for writer in [*cancelled, holder]:
        writers.grid.output("agent", "cancel", writer.name, REASON)
    assert results.pop().result(SECONDS_MAX) == "done"
    assert {result.exception().reason for result in results} == {"TURN_ABANDONED"}
    assert [request.name for request in writers.model.requests] == [holder.key, last.key]
    # More actions than a handler runs at once.
    writers.set_limit("--at-once=20")
    assert last.write(0, limit=LIMIT, copies=300) == "done"
    writers.until_limit_has(running=0, waiting=0)


@pytest.mark.release
def test_a_queue_survives_a_restart_a_split_and_a_restore(writers: Writers, scratch: Path) -> None:
    grid, (holder, *others) = writers.grid, writers.writers(6)
    writers.set_limit("--at-once=1")
    for count, writer in enumerate([holder, *others]):
        writer.send("" if writer is holder else 0)
        writers.until_limit_has(running=1, waiting=count)
    grid.repeat("call", "rust.v1.Session/old", "Add", '{"text":"a"}')
    grid.output("backup", "create", scratch / "backups")

    def finish(of: Writers, requests_of_holder: int) -> None:
        def is_done() -> bool:
            for request in writers.model.of(holder.key)[requests_of_holder:]:
                request.say("END")
            return not of.grid.lines("message", "list")

        of.grid.wait("all actions have ended", is_done)
        assert of.until_limit_has(running=0, waiting=0)["at_once"] == 1
        of.grid.lines("agent", "list", "--type=rust.v1.Session", until=lambda agents: not agents)

    grid.kill(*SERVERS)
    grid.start_and_wait(*SERVERS)
    grid.repeat("cluster", "set", "regions_per_node=0", REASON)
    grid.answer("region", "split", str(grid.answer("region", "list")[0]["id"]), "--wait", REASON)
    finish(writers, 1)
    assert all(writers.model.of(writer.key) for writer in others)
    writers.model.requests[:] = writers.model.of(holder.key)
    with Writers(grid.afdg, scratch / "restored", regions=3).running() as restored:
        restored.grid.output("restore", scratch / "backups", REASON)
        finish(restored, 1)
    assert [len(writers.model.of(writer.key)) for writer in others] == [1] * len(others)


def test_observers_see_limits_and_histories_and_only_administrators_change_limits(afdg: Path) -> None:
    with Grid(afdg) as grid:
        grid.wait_for_newest_format()
        grid.output("limit", "set", LIMIT, "--at-once=1", REASON)
        for rule in ["cert:admin admin", "cert:olga observe", "cert:carl call *"]:
            grid.output("rule", "add", *rule.split(), REASON)
        reads = [["limit", "list"], ["limit", "describe", LIMIT], ["message", "history"]]
        changes = [["limit", "set", LIMIT, "--at-once=2", REASON], ["limit", "delete", LIMIT, REASON]]
        for name, allowed, refused in [("carl", [], reads + changes), ("olga", reads, changes)]:
            subprocess.run([afdg, "tls", "client", grid.folder / "certificates", name], check=True)
            grid.admin = grid.admin.with_name(name)
            grid.wait("the rules apply", lambda: not grid.run("limit", "set", "other", "--at-once=1", REASON))
            for command in allowed:
                grid.repeat(*command)
            for command in refused:
                grid.fails(*command, saying=f"cert:{name}")
            assert not grid.run("call", "afdg.internal.v1.Limit/{25}openai/acme", "Change")
