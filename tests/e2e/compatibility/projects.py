"""What the Rust projects of all releases must do, however they are built."""

import re
import subprocess
from pathlib import Path

from compatibility import command_line, interface
from compatibility.programs import execute, output
from support.release import CHECKOUT, Release, read_files
from support.tools import ROOT
from support.waiting import SECONDS_MAX, wait_for_ready_file


def unpack(release: Release, project: Path) -> None:
    release.project.unpack(project)
    for name, text in read_files(project).items():
        (project / name).write_bytes(text.replace(CHECKOUT, bytes(ROOT)))


def check_all_tests_passed(project: Path, printed: str) -> None:
    sources = read_files(project, ["**/*.rs"]).values()
    tests = sum(len(re.findall(rb"#\[(tokio::)?test]", text)) for text in sources)
    assert tests and sum(map(int, re.findall(r"ok\. (\d+) passed", printed))) == tests


def check_options(program: Path, release: Release) -> None:
    """An author's program has the options of `afdg dev`, and `--dev` and `--config`."""
    released = {line for line in release.interface_lines() if line.startswith("option afdg dev ")}
    # Only `afdg` itself contains the example agents.
    released = {line for line in released if not re.search(r" --(example|with-examples)\b", line)}
    current = set(command_line.of_arguments("afdg dev", output(program, "--help")))
    assert released and not interface.missing(released, current)
    as_node = execute(program, "--config", "no-such-file.toml")
    assert as_node.returncode == 2 and "no-such-file.toml" in as_node.stderr, as_node


def check_development_grid(afdg: Path, program: Path, folder: Path) -> None:
    ready = folder / "ready.json"
    options = ["--dev", "--listen=127.0.0.1:0", "--ready-file", ready, "--until-stdin-closes"]
    with subprocess.Popen([program, *options], stdin=subprocess.PIPE) as grid:
        endpoint = f"--endpoint={wait_for_ready_file(grid, ready)['endpoint']}"
        cart = f"{program.name.replace('-', '_')}.v1.Cart/alice"
        assert "pen" in output(
            afdg, "call", cart, "Add", '{"product":"pen","units":2}', "--timeout=60s", endpoint
        )
        assert "compatible" in output(afdg, "type", "check", "--program", program, endpoint)
        grid.stdin.close()
        assert grid.wait(SECONDS_MAX) == 0
