"""The unchanged Rust sources of each release compile against this checkout's build, and run."""

import pytest

from compatibility import projects
from compatibility.programs import output
from compatibility.shared_build import SharedBuild

pytestmark = pytest.mark.project


@pytest.fixture
def build(tmp_path):
    return SharedBuild(tmp_path / "target")


def test_the_agents_of_the_first_release_pass_their_tests(build, tmp_path):
    project = tmp_path / "project"
    projects.unpack_first(project)
    printed = [output(build.tests(manifest.parent)) for manifest in project.glob("*/Cargo.toml")]
    projects.check_all_tests_passed(project, "".join(printed))


def test_the_region_node_of_the_first_release_runs(afdg, build, tmp_path):
    package = tmp_path / "package"
    package.mkdir()
    manifest = '[package]\nname = "first-node"\n[dependencies.afdg-agent]\n'
    (package / "Cargo.toml").write_text(manifest)
    projects.add_region_node(package, "src/main.rs")
    projects.check_region_node(afdg, build.program(package), tmp_path)


def test_the_released_project_compiles_and_runs(afdg, later_release, build, tmp_path):
    project = tmp_path / "project"
    projects.unpack(later_release, project)
    projects.check_all_tests_passed(project, output(build.tests(project)))
    has_server = (project / "server").exists()
    if has_server:
        build.library(project)
    program = build.program(project / "server" if has_server else project)
    projects.check_options(program, later_release)
    projects.check_development_grid(afdg, program, tmp_path)
