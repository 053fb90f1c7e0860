"""Authors' programs that were written against a release still build with their own manifests, and run."""

import functools
import json
import pathlib
import re
import subprocess

import pytest

from compatibility import projects

pytestmark = [pytest.mark.project, pytest.mark.timeout(4_800, func_only=True)]


def run_cargo(project, env, *arguments):
    done = subprocess.run(["cargo", *arguments], cwd=project, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert not re.search(r"^warning", done.stderr, re.MULTILINE), done.stderr
    return done.stdout


def test_the_released_project_builds_and_runs(afdg, release, author_env, tmp_path):
    project = tmp_path / "project"
    projects.unpack(release, project)
    cargo = functools.partial(run_cargo, project, author_env)
    printed = cargo("build", "--message-format=json-render-diagnostics")
    [program] = filter(None, (json.loads(line).get("executable") for line in printed.splitlines()))
    program = pathlib.Path(program)
    projects.check_all_tests_passed(project, cargo("test"))
    projects.check_options(program, release)
    projects.check_development_grid(afdg, program, tmp_path)
