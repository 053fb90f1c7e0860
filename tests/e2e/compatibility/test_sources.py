"""The unchanged Rust sources of each release compile against this checkout's build, and run."""

import pytest

from compatibility import projects
from compatibility.programs import output
from compatibility.shared_build import SharedBuild

pytestmark = pytest.mark.project


@pytest.fixture
def build(tmp_path):
    return SharedBuild(tmp_path / "target")


def test_the_released_project_compiles_and_runs(afdg, release, build, tmp_path):
    project = tmp_path / "project"
    projects.unpack(release, project)
    projects.check_all_tests_passed(project, output(build.tests(project)))
    build.library(project)
    program = build.program(project / "server")
    projects.check_options(program, release)
    projects.check_development_grid(afdg, program, tmp_path)
