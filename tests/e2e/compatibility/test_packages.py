"""Python and TypeScript that was written against a release works with this checkout's packages."""

import os
import re
import subprocess

import pytest
from connect_cases.commands import run

from compatibility import exports
from compatibility.programs import output
from support.release import read_files
from support.tools import ROOT
from support.waiting import SECONDS_MAX, wait_for_ready_file


@pytest.fixture
def env(afdg, python_sdk):
    own = {name: value for name, value in os.environ.items() if not name.startswith(("AFDG_", "PYTEST_"))}
    return own | {"AFDG_PROGRAM": str(afdg), "AFDG_PYTHON": str(python_sdk), "PYTHONDONTWRITEBYTECODE": "1"}


def test_the_exported_names_are_kept(release):
    released = set(release.exports.read_text().splitlines())
    assert {line.split()[0] for line in released} == {"python", "typescript"}
    assert sorted(released - exports.collect(ROOT)) == []


def test_the_python_project_works(afdg, release, python_sdk, env, tmp_path):
    release.project_in("python").unpack(tmp_path)
    assert re.search(r"\b3 passed", run(python_sdk, "-m", "pytest", cwd=tmp_path, env=env))
    check_program(afdg, tmp_path / "cart.py", env)


def test_the_typescript_project_works(afdg, release, node_sdk, env, tmp_path):
    release.project_in("typescript").unpack(tmp_path)
    (tmp_path / "node_modules").symlink_to(node_sdk)
    run("npm", "run", "check", cwd=tmp_path, env=env)
    assert "pass 3\n" in run("npm", "test", cwd=tmp_path, env=env)
    check_program(afdg, tmp_path / "cart.ts", env)


def check_program(afdg, file, env):
    """The agent runs in a grid, and keeps the API that its clients were generated from."""
    project, ready = file.parent, file.with_name("ready.json")
    released = read_files(project, ["proto/shop*/**/*.proto"])
    command = [afdg, "dev", file.name, "--listen=127.0.0.1:0", "--ready-file", ready, "--until-stdin-closes"]
    with subprocess.Popen(command, cwd=project, env=env, stdin=subprocess.PIPE) as grid:
        options = [f"--endpoint={wait_for_ready_file(grid, ready)['endpoint']}", "--timeout=60s"]
        assert "pen" in output(
            afdg, "call", "shop.v1.Cart/alice", "Add", '{"product":"pen","units":2}', *options
        )
        grid.stdin.close()
        assert grid.wait(SECONDS_MAX) == 0
    assert released and read_files(project, released) == released
