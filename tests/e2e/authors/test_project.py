"""Follows an author from `afdg new` to production: tests, `cargo run`, the client, an edit, and the chart."""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import tomllib
import urllib.request

import pytest
import yaml

from support.grid import Grid
from support.manifests import region_node_container
from support.tools import ROOT
from support.waiting import SECONDS_MAX, wait_for_ready_file, wait_until

NAME, CART = "my-shop", "my_shop.v1.Cart/alice"
# All of AFDG that the tests of agents need.
LIBRARIES_OF_TESTS = {"afdg_agent", "afdg_agent_build", "afdg_declarations", "afdg_plain_json", "afdg_types"}


def run(*command, code=0):
    """Runs a command that must exit with `code`, and returns its output."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == code, f"{command} has exited with {done.returncode}:\n{done.stdout}"
    return done.stdout


def edit(file, old, new):
    path = pathlib.Path(file)
    assert old in path.read_text(), f"{file} lacks {old}"
    path.write_text(path.read_text().replace(old, new))


def locked(folder):
    packages = tomllib.loads((folder / "Cargo.lock").read_text())["package"]
    return {(package["name"], package["version"]) for package in packages}


def check_versions():
    run("cargo", "tree")
    untested = locked(pathlib.Path()) - locked(ROOT)
    assert untested == {(NAME, "0.1.0"), (f"{NAME}-server", "0.1.0")}, untested


def cargo(command):
    """Runs a command that must not warn. Returns its output, and all that it has compiled or reused."""
    output = run("cargo", command, "--message-format=json-render-diagnostics")
    assert "\nwarning" not in f"\n{output}", output
    messages = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    return output, [message for message in messages if message["reason"] == "compiler-artifact"]


def check_tests():
    """The tests pass, and compile no server."""
    output, artifacts = cargo("test")
    assert "3 passed" in output, output
    names = {artifact["target"]["name"] for artifact in artifacts}
    assert {name for name in names if name.startswith("afdg")} == LIBRARIES_OF_TESTS, names
    assert names.isdisjoint({NAME, "aws_lc_sys", "openraft", "tonic"}), names


def build():
    """Returns the path of the program."""
    _, artifacts = cargo("build")
    [program] = [artifact["executable"] for artifact in artifacts if artifact["executable"]]
    assert pathlib.Path(program).name == NAME, program
    return program


@contextlib.contextmanager
def cargo_run():
    """Runs the development grid. Yields the content of its ready file, and its output until then."""
    build()
    ready, log = pathlib.Path("ready.json"), pathlib.Path("grid.log")
    options = ["--data", "grid", "--listen", "127.0.0.1:0", "--ready-file", ready]
    with log.open("w") as output:
        grid = subprocess.Popen(["cargo", "run", "--", *options], stdout=output, stderr=output)
    try:
        yield wait_for_ready_file(grid, ready), log.read_text()
        grid.send_signal(signal.SIGINT)
        assert grid.wait(SECONDS_MAX) == 0
    except Exception:
        print(log.read_text())
        raise
    finally:
        grid.kill()


def check_first_run(python):
    run("cargo", "fmt", "--all", "--check")
    with cargo_run() as (ready, _):
        dead_proxy = ["env", "http_proxy=http://127.0.0.1:9", "no_proxy="]
        output = run(*dead_proxy, python, "client.py", ready["endpoint"])
        assert "alice has 2 x pen\n" in output and "NO_UNITS" in output, output
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        assert b"<html" in direct.open(ready["console"], timeout=SECONDS_MAX).read()


def check_production(afdg):
    """Runs the program as a region node, with the chart's arguments."""
    run("hadolint", "Dockerfile")
    values, program = yaml.safe_load(pathlib.Path("values.yaml").read_text()), build()
    container = region_node_container(values)
    assert container["image"] == f"{NAME}:0.1.0", container
    assert "--config FILE" in run("timeout", str(SECONDS_MAX), program, code=2)
    with Grid(afdg) as grid:
        grid.kill(*grid.nodes)
        for name in grid.nodes:
            grid.commands[name] = [program, *container["args"][:-1], f"{name}.toml"]
        grid.start(*grid.nodes)
        wait_until("the call of `helm test` succeeds", lambda: grid.run("call", *values["test"]["call"]))


def check_edits(afdg):
    """Starts other programs on the data of the first run."""
    files = ["proto/cart.proto", "src/lib.rs"]
    for file in files:
        # A keyword of Rust.
        edit(file, "my_shop.v1", "type.v1")
    with cargo_run() as (ready, log):
        assert "no longer has my_shop.v1.Cart" in log
        types = run(afdg, "type", "list", "--endpoint", ready["endpoint"])
        assert "type.v1.Cart" in types and "my_shop" not in types, types

    for file in files:
        edit(file, "type.v1", "my_shop.v1")
    edit("src/cart.rs", "with_entity::<StoredItem>", "with_entity::<bool>")
    with cargo_run() as (ready, log):
        assert "entity 'items' of agent 'alice' can't be read" in log
        assert "pen" in run(afdg, "call", CART, "Get", "--endpoint", ready["endpoint"])


@pytest.mark.project
@pytest.mark.timeout(2_400, func_only=True)
def test_a_new_project_goes_from_tests_to_production(afdg, helm, author_env, scratch, monkeypatch):
    for name in os.environ.keys() - author_env.keys():
        monkeypatch.delenv(name)
    for name, value in (author_env | {"TMPDIR": str(scratch)}).items():
        monkeypatch.setenv(name, value)
    # A surrounding workspace must not claim the project.
    (scratch / "Cargo.toml").write_text("[workspace]\n")
    monkeypatch.chdir(scratch)
    run(afdg, "new", NAME, "--path", ROOT)
    monkeypatch.chdir(NAME)
    check_versions()
    check_tests()
    check_first_run(sys.executable)
    check_production(afdg)
    check_edits(afdg)
