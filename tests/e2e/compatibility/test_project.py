"""Authors' programs that were written against a release still build with their own manifests, and run."""

import functools
import json
import pathlib
import re
import shutil
import subprocess

import pytest

from compatibility import projects
from support.tools import ROOT

pytestmark = [pytest.mark.project, pytest.mark.timeout(4_800, func_only=True)]


def run_cargo(project, env, *arguments):
    done = subprocess.run(["cargo", *arguments], cwd=project, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert not re.search(r"^warning", done.stderr, re.MULTILINE), done.stderr
    return done.stdout


def test_the_agents_of_the_first_release_pass_their_tests(author_env, tmp_path):
    projects.unpack_first(tmp_path)
    shutil.copyfile(ROOT / "Cargo.lock", tmp_path / "Cargo.lock")
    projects.check_all_tests_passed(tmp_path, run_cargo(tmp_path, author_env, "test", "--lib"))


def test_the_released_project_builds_and_runs(afdg, later_release, author_env, tmp_path):
    project = tmp_path / "project"
    projects.unpack(later_release, project)
    cargo = functools.partial(run_cargo, project, author_env)

    def build(*arguments):
        printed = cargo("build", "--message-format=json-render-diagnostics", *arguments)
        [program] = filter(None, (json.loads(line).get("executable") for line in printed.splitlines()))
        return pathlib.Path(program)

    program = build()
    projects.check_all_tests_passed(project, cargo("test"))
    projects.check_options(program, later_release)
    projects.check_development_grid(afdg, program, tmp_path)

    # As a second program of the project, the region node shares its build.
    node = f"{program.name}-node"
    projects.add_region_node(project, f"src/bin/{node}.rs")
    projects.check_region_node(afdg, build("--bin", node), tmp_path)
