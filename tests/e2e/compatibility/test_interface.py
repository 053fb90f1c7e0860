"""Every command, option, setting, JSON field and metric of a release still exists."""

import pytest

from compatibility import command_line, interface
from compatibility.programs import Programs
from support.tools import ROOT

HELP = """Usage: tool [OPTIONS] --reason <TEXT> <NAME> [MORE]...

Arguments:
  <NAME>     A name
  [MORE]...  More names

Options:
      --reason <TEXT>  A reason [env:
                       TOOL_REASON=] [aliases: --why]
  -o, --output <FORMAT>
          Possible values:
          - json: For scripts

Examples:
  --no-option
"""


def assert_kept(released, current):
    assert released, "the release has no such lines"
    missing = interface.missing(released, current)
    assert not missing, "released, but missing now:\n" + "\n".join(missing)


@pytest.fixture(scope="module")
def lines_without_grid(afdg, tmp_path_factory):
    return interface.without_grid(afdg, ROOT, tmp_path_factory.mktemp("interface"))


@pytest.fixture(scope="module")
def lines_of_grid(afdg, tmp_path_factory):
    return interface.of_grid(Programs(afdg, afdg.with_name("afdg-stress"), tmp_path_factory.mktemp("grid")))


@pytest.mark.xdist_group("interface without grid")
def test_commands_and_settings_are_kept(release, lines_without_grid):
    released = {line for line in release.interface_lines() if not line.startswith(interface.GRID_KINDS)}
    assert_kept(released, lines_without_grid)


@pytest.mark.xdist_group("interface of grid")
def test_json_fields_and_metrics_are_kept(release, lines_of_grid):
    released = {line for line in release.interface_lines() if line.startswith(interface.GRID_KINDS)}
    assert_kept(released, lines_of_grid)


def test_only_null_may_replace_the_type_of_a_field():
    released = {
        "json x .a: number",
        "json x .b: null",
        "json x .c: number",
        "json x .d: null",
        "helm .e: string",
    }
    current = {"json x .a: null", "json x .b: string", "json x .c: string", "helm .e: null"}
    assert interface.missing(released, current) == ["helm .e: string", "json x .c: number", "json x .d: null"]


def test_both_layouts_of_the_help_are_read():
    lines = set(command_line.of_arguments("tool", HELP))
    assert {line for line in lines if ":" in line} == {
        "argument tool 2: optional",
        "argument tool 2: repeated",
        "option tool --reason VALUE: variable TOOL_REASON",
        "option tool --why VALUE: variable TOOL_REASON",
        "option tool --output VALUE: optional",
        "option tool --output VALUE: value json",
        "option tool -o VALUE: optional",
        "option tool -o VALUE: value json",
    }
