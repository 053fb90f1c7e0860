"""Every command, option, setting, JSON field and metric of a release still exists."""

import pytest

from compatibility import command_line, interface
from compatibility.programs import Programs
from compatibility.release import ROOT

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


def test_commands_and_settings_are_kept(afdg, release, tmp_path):
    released = {line for line in release.interface_lines() if not line.startswith(interface.GRID_KINDS)}
    assert_kept(released, interface.without_grid(afdg, ROOT, tmp_path))


@pytest.fixture(scope="module")
def grid_lines():
    """The lines of the current program's grid. The test of the first release collects them for all."""
    return set()


def test_json_fields_and_metrics_are_kept(afdg, release, tmp_path, grid_lines):
    if not grid_lines:
        grid_lines |= interface.of_grid(Programs(afdg, afdg.with_name("afdg-stress"), tmp_path))
    released = {line for line in release.interface_lines() if line.startswith(interface.GRID_KINDS)}
    assert_kept(released, grid_lines)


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
