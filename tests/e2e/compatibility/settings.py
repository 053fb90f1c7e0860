"""Lists the settings of the three servers and their environment variables, with `afdg config show`."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from compatibility.programs import execute, output

COMMON = 'listen = "127.0.0.1:7000"\npeer_token = "token"\n'
# The smallest valid configuration of each role. No server is started with it.
FILES = {
    "catalog": COMMON + 'id = 1\ndata = "data"\npeers = { 1 = "127.0.0.1:7000" }\n',
    "region-node": COMMON + 'name = "node"\ndata = "data"\ncatalog = ["127.0.0.1:7001"]\n',
    "extension": COMMON + 'catalog = ["127.0.0.1:7001"]\n',
}
# The variables whose names don't follow from the name of a setting.
IRREGULAR = ["AFDG_CATALOG_ID", "AFDG_POD_INDEX"]


def collect(afdg: Path, folder: Path) -> set[str]:
    lines: set[str] = set()
    for role, valid in FILES.items():
        file = folder / f"{role}.toml"
        show: list[str | Path] = [afdg, "config", "show", "--role", role, "--config", file, "-ojson"]
        keys = list(accepted_keys(show, file, ""))
        assert keys, f"the error about an unknown key does not list the keys of the {role}"
        lines |= {f"setting {role} {key}" for key in keys}

        file.write_text(valid)
        lines |= {f"shown-setting {role} {setting['name']}" for setting in json.loads(output(*show))}
        for variable in [f"AFDG_{key.upper().replace('.', '_')}" for key in keys] + IRREGULAR:
            # A variable that is read is either named as a source, or refused.
            done = execute(*show, **{variable: "1"})
            if done.returncode != 0 or f"environment {variable}" in done.stdout:
                lines.add(f"variable {role} {variable}")
    return lines


def accepted_keys(show: list[str | Path], file: Path, table: str) -> Iterator[str]:
    """Yields the keys in a table of the file. The error about an unknown key lists the known ones."""
    file.write_text(f"{table}no_such_key = 1\n")
    expected = execute(*show).stderr.partition("unknown field `no_such_key`")[2]
    for key in re.findall(r"`(\w+)`", expected):
        yield table + key
        yield from accepted_keys(show, file, f"{table}{key}.")
