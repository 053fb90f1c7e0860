"""`sdk/start` takes a checkout to a running agent, and the first pages of the manual continue from there."""

import os
import re
import shutil
import signal
import subprocess
import sys

import pytest
from connect_cases.commands import run

from authors.languages import PYTHON, TYPESCRIPT, Shell, each_language
from support import manual
from support.tools import ROOT
from support.waiting import SECONDS_MAX, wait_for_ready_file, wait_until

INSTALL, FIRST_AGENT = "docs/start/install.md", "docs/start/first-agent.md"
START = ROOT / "sdk/start"
# Includes a build, unless an earlier step has made it.
START_SECONDS_MAX = 850


@pytest.mark.parametrize(
    ("language", "folder", "programs", "error"),
    [
        ("python", "full", ["cargo", "cc"], "neither empty nor a project with cart.py"),
        ("python", "full/notes", ["cargo", "cc"], "neither empty nor a project"),
        ("python", "My Shop", ["cargo", "cc"], "'My Shop' can't be a project's name"),
        ("python", "shop", ["cc"], "install Rust"),
        ("python", "shop", ["cargo"], "no C compiler"),
        ("typescript", "shop", ["cargo", "cc"], "install Node.js 26 or later"),
        ("typescript", "shop", ["cargo", "cc", "node", "npm"], "Node.js 18.19.0 is too old"),
    ],
)
def test_a_mistake_is_reported_before_the_build(scratch, language, folder, programs, error):
    (scratch / "full").mkdir()
    (scratch / "full/notes").touch()
    for name in programs:
        (scratch / name).write_text("#!/bin/sh\necho 18.19.0\n")
        (scratch / name).chmod(0o755)
    command = [sys.executable, START, language, scratch / folder]
    done = subprocess.run(command, env={"PATH": str(scratch)}, capture_output=True, text=True)
    assert done.returncode == 1 and error in done.stderr and "==>" not in done.stderr, done.stderr
    assert not (scratch / "shop").exists()


def start(language, project, **options):
    ports = [f"--{name}=127.0.0.1:0" for name in ["listen", "http-listen", "console-listen", "kafka-listen"]]
    command = [START, language.name, project, *ports, "--ready-file=ready.json"]
    env = {name: value for name, value in os.environ.items() if not name.startswith("AFDG_")}
    env |= {"PIP_USER": "1", "NODE_ENV": "production"}
    return subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, start_new_session=True, **options)


def add_method(language, project):
    blocks = manual.blocks(FIRST_AGENT, language.block)
    agent = project / f"cart.{language.suffix}"
    text = agent.read_text()
    if language is PYTHON:
        assert blocks[0] in text
        text, test_file = f"{text}\n{blocks[1]}", "test_cart.py"
    else:
        text = text.replace("    clear: {", f"{blocks[0]}    clear: {{")
        text, test_file = text.replace("  async clear(", f"{blocks[1]}  async clear("), "cart.test.ts"
    agent.write_text(text)
    with (project / test_file).open("a") as file:
        file.write(f"\n{blocks[2]}")


@pytest.mark.release
@each_language
def test_the_first_hour(language, afdg, scratch):
    project = scratch / "shop"
    assert f"sdk/start {language.name} ../shop" in [command.text for command in manual.commands(INSTALL)]
    interrupted = start(language, project)
    begun = project / (".venv" if language is PYTHON else "vendor")
    wait_until("the installation begins", begun.exists, START_SECONDS_MAX, pause_seconds=0.05)
    os.killpg(interrupted.pid, signal.SIGINT)
    interrupted.wait(SECONDS_MAX)

    (project / "ready.json").unlink(missing_ok=True)
    grid, shell = start(language, project), Shell(project)
    shell.env["AFDG_ENDPOINT"] = wait_for_ready_file(grid, project / "ready.json", START_SECONDS_MAX)[
        "endpoint"
    ]
    call = next(command.text for command in manual.commands(INSTALL) if command.text.startswith("afdg call"))
    assert '"pad"' in shell(call)
    assert language is PYTHON or (project / "node_modules/.bin/tsc").exists()

    add_method(language, project)
    wait_until(
        "the method is added", lambda: "RemoveLast" in shell("afdg type describe shop.v1.Cart || true")
    )
    add, remove, again = [command.text for command in manual.commands(FIRST_AGENT)[:3]]
    assert "pen" in shell(add) and "pen" not in shell(remove) and "CART_EMPTY" in shell(f"! {again}")
    assert re.search(r"4 passed|pass 4\n", shell(language.test_project))
    grid.send_signal(signal.SIGINT)
    assert grid.wait(SECONDS_MAX) == 0
    replace_packages(language, afdg, shell)


def replace_packages(language, afdg, shell):
    """Follows "A build for production", with the program under test in place of a new build."""
    commands = [command.text for command in manual.commands(INSTALL)]
    for command in commands[commands.index("cargo build --release --locked -p afdg-cli") + 1 :][:2]:
        command = command.replace("target/release/afdg", str(afdg)).replace("../shop", str(shell.folder))
        run("bash", "-ec", command.replace("--only python", f"--only {language.name}"), cwd=ROOT)
    program = shell.folder / ".venv/bin/afdg"
    if language is TYPESCRIPT:
        [program] = shell.folder.glob("node_modules/afdg-linux-*/bin/afdg")
    run("strip", "-o", shell.folder / "wanted", afdg)

    def is_replaced():
        return program.read_bytes() == (shell.folder / "wanted").read_bytes()

    assert not is_replaced(), "the program under test must not be the development build"
    shell(commands[-2 if language is PYTHON else -1])
    assert is_replaced()
    # An image installs from the project's files alone.
    shutil.rmtree(shell.folder / (".venv" if language is PYTHON else "node_modules"))
    shell(language.install_project if language is PYTHON else "npm ci")
    assert is_replaced()
