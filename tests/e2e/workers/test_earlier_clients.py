"""The clients and workers of a release use today's servers, and resume streams at today's cursors."""

import json
import os
import subprocess
from pathlib import Path

import pytest
from connect_cases.commands import run

from support import forms, sdks
from support.waiting import SECONDS_MAX, wait_for_ready_file
from workers.project import LANGUAGES, Project

RELEASE = "141487df"


@forms.long
@pytest.mark.parametrize("earlier", [RELEASE], indirect=True)
def test_earlier_clients_work_unchanged(afdg: Path, earlier: Path, scratch: Path) -> None:
    python, modules = sdks.earlier_sdks(RELEASE)
    folder, ready = Project(afdg, scratch / "old", "feed.py", "feed.ts").folder, scratch / "ready.json"
    (folder / "node_modules").unlink()
    (folder / "node_modules").symlink_to(modules)
    command = [afdg, "dev", "feed.py", "feed.ts", "--listen=127.0.0.1:0", "--http-listen=127.0.0.1:0"]
    command += ["--ready-file", ready, "--until-stdin-closes"]
    variables = os.environ | {"AFDG_PYTHON": str(python)}
    with subprocess.Popen(command, cwd=folder, env=variables, stdin=subprocess.PIPE) as grid:
        addresses = wait_for_ready_file(grid, ready)
        variables |= {"GRID_URL": addresses["http"], "AFDG_ENDPOINT": addresses["endpoint"]}
        for client in [[python, "feed.py"], ["node", "--import=tsx", "feed.ts"]]:
            shown = run(*client, cwd=folder, env=variables, timeout=SECONDS_MAX)
            assert shown.splitlines() == ["one", "two three", "EMPTY", "CURSOR_OUT_OF_RANGE"]
        for language in LANGUAGES:
            watch = [earlier, "call", f"{language}.v1.Feed/a", "Watch"]
            first, *others = run(*watch, env=variables).splitlines()
            cursor = json.loads(first)["cursor"]
            assert cursor.startswith("0.list-") and len(others) == 2
            assert run(*watch, "--cursor", cursor, env=variables).splitlines() == others
        grid.stdin.close()
        assert grid.wait(SECONDS_MAX) == 0
