"""Workflows that a release has suspended, with its own program and SDKs, continue with today's."""

import json
import shutil
from pathlib import Path

import pytest

from support import forms, sdks
from support.grid import SERVERS, Grid
from support.updates import UPGRADE
from workers.project import LANGUAGES, Project

RELEASE = "141487df"
FORMAT = 12
STAGES = 3
ACTIONS = 4 * STAGES


@forms.long
@pytest.mark.parametrize("earlier", [RELEASE], indirect=True)
def test_suspended_workflows_continue(afdg: Path, earlier: Path, scratch: Path, monkeypatch) -> None:
    python, modules = sdks.earlier_sdks(RELEASE)
    monkeypatch.setenv("AFDG_PYTHON", str(python))
    old = Project(earlier, scratch / "old", "orders.py", "orders.ts")
    (old.folder / "node_modules").unlink()
    (old.folder / "node_modules").symlink_to(modules)
    old.write_proto()
    # Each agent waits at one stage, and goes on before the upgrade of the format or after it.
    orders = {
        f"{language}.v1.Order/{stage}-{when}": (stage, scratch / f"{language}-{stage}-{when}.log")
        for language in LANGUAGES
        for stage in range(STAGES)
        for when in ["before", "after"]
    }

    def is_ready(grid: Grid) -> bool:
        return all(grid.run("call", f"{language}.v1.Order/probe", "Count") for language in LANGUAGES)

    def open_gates(agent: str, stages: range) -> None:
        for stage in stages:
            grid.repeat("call", agent, "Open", json.dumps({"stage": stage}))

    def run(verb: str, agent: str) -> str:
        request = json.dumps({"log": str(orders[agent][1])})
        return grid.repeat(verb, agent, "Run", request, "--idempotency-key=run")

    def finish(when: str) -> None:
        for agent, (stage, log) in orders.items():
            if agent.endswith(when):
                open_gates(agent, range(stage, STAGES))
                *results, stages = json.loads(run("call", agent))["value"].split()
                assert (len(results), stages) == (ACTIONS, str(STAGES)), agent
                assert sorted(results) == sorted(log.read_text().split()), agent

    with Grid(earlier, tls=False, node_flags=old.flags, is_ready=is_ready) as grid:
        grid.answer("status", until=lambda status: status["format_version"] == FORMAT)
        for agent, (stage, _) in orders.items():
            run("send", agent)
            open_gates(agent, range(stage))
            grid.repeat("call", agent, "Count", until=lambda text, stage=stage: str(stage + 1) in text)
        waiting = ["message", "list", "--state=waiting"]
        grid.lines(*waiting, until=lambda all_: len([one for one in all_ if is_at_gate(one)]) == len(orders))

        grid.kill(*SERVERS)
        monkeypatch.setenv("AFDG_PYTHON", str(sdks.python_sdk()))
        new = Project(afdg, scratch / "new", "orders.py", "orders.ts")
        shutil.copytree(old.proto, new.proto)
        grid.afdg = afdg
        for server, command in grid.commands.items():
            kept = [word for word in command[1:] if word not in old.flags]
            grid.commands[server] = [afdg, *kept, *(new.flags if server in grid.nodes else [])]
        grid.start_and_wait(*SERVERS)
        grid.output("type", "check", *new.flags)
        finish("before")
        grid.repeat(*UPGRADE)
        grid.wait_for_newest_format()
        finish("after")


def is_at_gate(message: dict) -> bool:
    """The wait at a gate has a timeout of ten minutes. The workflow's sleeps take milliseconds."""
    return bool(message["due_ms"] - message["since_ms"] > 60_000)
