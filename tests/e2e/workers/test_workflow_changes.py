"""Workflows wait while their code changes."""

import os
import subprocess

from support.waiting import SECONDS_MAX
from workers.flows import Flows

REPLAY_PY = """
import pathlib, sys
from afdg import TestGrid
import flows
with TestGrid(flows.Releasing, flows.Holding) as grid:
    grid.replay(pathlib.Path("python.workflow").read_text())
"""
REPLAY_TS = """
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { testGrid } from "afdg";
import { holding, releasing } from "./flows.ts";
test("replay", (t) => testGrid(t, [releasing, holding]).replay(readFileSync("typescript.workflow", "utf8")));
"""


def run_with(flows: Flows, code: str, *command: object) -> subprocess.CompletedProcess[str]:
    variables = os.environ | {"FLOWS_CODE": code, "AFDG_PROGRAM": str(flows.grid.afdg)}
    folder = flows.project.folder
    return subprocess.run(
        command, env=variables, cwd=folder, capture_output=True, text=True, timeout=SECONDS_MAX
    )


def test_code_that_breaks_waiting_workflows_is_found_and_patched_code_continues_them(flows: Flows) -> None:
    grid, earlier, later = flows.grid, flows.agents(["Releasing"]), flows.agents(["Releasing"])
    results = [agent.start("changing") for agent in earlier]
    ids = [agent.until_waiting()[0]["message_id"] for agent in earlier]
    check = grid.command("type", "check", "--program", flows.program, *flows.project.flags)
    broken = run_with(flows, "broken", *check)
    assert broken.returncode == 1 and all(id in broken.stdout for id in ids), broken
    for code in ["old", "patched"]:
        fine = run_with(flows, code, *check)
        assert fine.returncode == 0 and fine.stdout.count("waiting messages: 1") == len(earlier), fine

    for agent, id in zip(earlier, ids, strict=True):
        saved = "\ufeff" + grid.output("message", "save", id)
        (flows.project.folder / f"{agent.name.partition('.')[0]}.workflow").write_text(saved, newline="\r\n")
    (flows.project.folder / "replay.test.ts").write_text(REPLAY_TS)
    for test in [
        [os.environ["AFDG_PYTHON"], "-c", REPLAY_PY],
        ["node", "--import=tsx", "--test", "replay.test.ts"],
    ]:
        assert (fine := run_with(flows, "patched", *test)).returncode == 0, fine
        broken = run_with(flows, "broken", *test)
        assert broken.returncode != 0 and "patched" in broken.stdout + broken.stderr, broken

    flows.roll(FLOWS_CODE="patched")
    results += [agent.start("changing") for agent in later]
    for agent in later:
        agent.until_waiting()
    flows.kill_leader()
    for agent in earlier + later:
        agent.run("complete")
    assert [result.result(SECONDS_MAX) for result in results] == ["old"] * len(earlier) + ["new"] * len(later)
    grid.fails("message", "save", ids[0], saying="NOT_FOUND")
