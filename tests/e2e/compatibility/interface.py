"""The list of everything that scripts, configurations and dashboards can name, with one fact per line."""

from pathlib import Path

from compatibility import app_fields, command_line, contents, helm_values, json_fields, metrics, settings
from compatibility.grid import ask, create_grid
from compatibility.programs import Programs

LABEL = "sample"
# The first words of the lines that `of_grid` collects.
GRID_KINDS = ("json ", "json-error ", "metric ", "cluster-setting ", "type-limit ")


def without_grid(afdg: Path, checkout: Path, folder: Path) -> set[str]:
    """Returns the commands, options, settings, variables and Helm values. `folder` is for temporary files."""
    return command_line.collect(afdg) | settings.collect(afdg, folder) | helm_values.collect(checkout)


def of_grid(programs: Programs) -> set[str]:
    """Returns the JSON fields, metrics and cluster-wide settings. Fails if a command's JSON was not seen."""
    usage = command_line.collect(programs.afdg)
    commands = {line.removeprefix("command ") for line in usage if line.startswith("command ")}
    with create_grid(programs) as grid:
        collector = json_fields.Collector(grid, commands)
        json_fields.of_empty_grid(collector)
        contents.set_up(grid)
        contents.write(grid, LABEL)
        json_fields.of_filled_grid(collector, LABEL)
        lines = collector.lines | metrics.collect(grid, LABEL)
        lines |= {f"cluster-setting {setting['name']}" for setting in ask(grid, "cluster", "settings")[0]}
        limits = ask(grid, "type", "describe", "bank.v1.Account")[0]["limits"]
        lines |= {f"type-limit {limit['name']}" for limit in limits}
    lines |= app_fields.collect(programs.afdg, commands)

    with_json = {command for command in commands if f"option {command} --output VALUE: value json" in usage}
    seen = {command for command in commands if any(line.startswith(f"json {command} .") for line in lines)}
    unseen = with_json - seen
    assert unseen == json_fields.NOT_RUN.keys(), f"run these in json_fields.py, or list them there: {unseen}"
    return lines


def missing(released: set[str], current: set[str]) -> list[str]:
    """Returns the released lines that no longer hold.

    Whether a JSON field is null can depend on timing, so null matches any type of the same field.
    """

    def is_matched_by_null(line: str) -> bool:
        path, _, kind = line.rpartition(": ")
        found = {other for other in current if other.startswith(f"{path}: ")}
        return line.startswith("json") and bool(found) and (kind == "null" or found == {f"{path}: null"})

    return sorted(line for line in released - current if not is_matched_by_null(line))
