"""The packages of `sdk/package` in the hands of an author, who has neither the checkout nor Rust."""

import json
import re
import shlex
import shutil
import subprocess
import sys
import time

import pytest
import yaml
from connect_cases.commands import curl, run

from authors.languages import Shell, each_language
from support import manual
from support.grid import Grid
from support.manifests import region_node_container
from support.processes import wait_for_exit
from support.tools import ROOT
from support.waiting import SECONDS_MAX, wait_for_ready_file, wait_until

GRPC_CLIENT = """
import sys
import grpc
from bank.v1 import bank_pb2, bank_pb2_grpc

with grpc.insecure_channel(sys.argv[1], [("grpc.enable_http_proxy", 0)]) as channel:
    request = bank_pb2.WalletGiveRequest(key="ann", to=["bob", "eve"], cents=20)
    print(bank_pb2_grpc.WalletStub(channel).Give(request, timeout=60).cents)
"""


@each_language
def test_the_wallet_of_the_manual_and_a_new_project_work(language, afdg, scratch):
    shell = Shell(scratch / "wallet")
    shell.pack(afdg, language)
    output = shell(language.install)
    assert not re.search(r"https?://\S+/afdg", output), "the registry was asked for an unpublished name"

    for name in [f"wallet.{language.suffix}", language.test_file]:
        blocks = manual.blocks(f"docs/agents/{language.name}.md", language.block)
        [code] = [block for block in blocks if re.match(rf"(#|//) {name}\n", block)]
        (shell.folder / name).write_text(code)
    assert re.search(r"1 passed|pass 1\n", shell(language.test))
    check_three_clients(shell, f"wallet.{language.suffix}")

    # The program finds the files from which it was installed. The project uses the installation above it.
    shell(f"afdg new --{language.name} my-shop")
    assert re.search(r"3 passed|pass 3\n", shell(f"cd my-shop && {language.test_project}"))
    shell(f"cd my-shop && afdg proto cart.{language.suffix} --proto fresh && diff -ru proto fresh")


def check_three_clients(shell, file):
    ready = shell.folder / "ready.json"
    command = ["afdg", "dev", file, "--listen", "127.0.0.1:0", "--ready-file", ready]
    grid = subprocess.Popen(command, cwd=shell.folder, env=shell.env, stdin=subprocess.DEVNULL)
    addresses = wait_for_ready_file(grid, ready)
    endpoint = addresses["endpoint"]
    answer = shell(f"""afdg call --endpoint {endpoint} bank.v1.Wallet/ann Add '{{"cents":50}}'""")
    assert int(json.loads(answer)["cents"]) == 50

    stubs = shell.folder.with_name("stubs")
    stubs.mkdir()
    options = ["--proto_path=proto", f"--python_out={stubs}", f"--grpc_python_out={stubs}"]
    files = ["afdg/options.proto", "bank/v1/bank.proto"]
    run(sys.executable, "-m", "grpc_tools.protoc", *options, *files, cwd=shell.folder)
    assert run(sys.executable, "-c", GRPC_CLIENT, endpoint.removeprefix("http://"), cwd=stubs) == "10\n"

    request = ["--header", "Content-Type: application/json", "--data", '{"key":"bob","cents":0}']

    def has_gift():
        answer = run(*curl("--fail", *request, f"{addresses['http']}/bank.v1.Wallet/Add"))
        return int(json.loads(answer).get("cents", 0)) == 20

    wait_until("Bob has the gift", has_gift, pause_seconds=0.1)
    grid.terminate()
    assert wait_for_exit(grid, SECONDS_MAX) == 0


@pytest.mark.release
@each_language
def test_a_new_project_goes_from_tests_to_production(language, afdg, helm, scratch):
    shell = Shell(scratch / "my-shop")
    shell.pack(afdg, language)
    started = time.monotonic()
    run(afdg, "new", f"--{language.name}", shell.folder, "--packages", scratch / "my packages")
    shutil.rmtree(scratch / "my packages")
    shell(language.install_project)
    shell(language.test_project)
    print(f"from an empty folder to passing tests: {time.monotonic() - started:.1f} s")

    run("hadolint", shell.folder / "Dockerfile")
    entry_point = build_image(shell, scratch / "image")
    values = yaml.safe_load((shell.folder / "values.yaml").read_text())
    container = region_node_container(values)
    assert container["image"] == "my-shop:0.1.0"
    # The nodes run in another folder than the grid's certificates.
    with Grid(afdg, tls=False) as grid:
        grid.kill(*grid.nodes)
        for name in grid.nodes:
            config = grid.folder / f"{name}.toml"
            grid.configure(name, data=str(grid.folder / name))
            arguments = [config if word.endswith(".toml") else word for word in container["args"]]
            grid.commands[name] = [*entry_point, *arguments]
        grid.start(*grid.nodes)
        wait_until("the call of `helm test` succeeds", lambda: grid.run("call", *values["test"]["call"]))


def build_image(project, root):
    """Runs the Dockerfile's stage `build` below `root`, without Docker. Returns the nodes' command."""
    dockerfile = (project.folder / "Dockerfile").read_text()
    programs = root / "usr/local/bin"
    programs.mkdir(parents=True)
    (programs / "python").symlink_to(sys.executable)
    shell = Shell(root / "project")
    shell.env["PATH"] = f"{root}/venv/bin:{programs}:{shell.env['PATH']}"
    ignored = (project.folder / ".dockerignore").read_text().replace("**/", "").split()
    for instruction, text in re.findall(r"^(COPY|RUN) (.*)", dockerfile.split("\nFROM ")[1], re.MULTILINE):
        if instruction == "RUN":
            shell(re.sub(r"(?<!\S)/", f"{root}/", text))
            continue
        *sources, target = text.split()
        for source in (project.folder / name for name in sources):
            if source.is_dir():
                ignore = shutil.ignore_patterns(*ignored)
                shutil.copytree(source, shell.folder / target, ignore=ignore, dirs_exist_ok=True)
            else:
                shutil.copy(source, shell.folder / target)
    entry_point = json.loads(re.findall(r"^ENTRYPOINT (.*)", dockerfile, re.MULTILINE)[-1])
    return [
        "env",
        "--ignore-environment",
        f"--chdir={shell.folder}",
        f"PATH={shell.env['PATH']}",
        *entry_point,
    ]


@pytest.mark.release
def test_the_packages_are_reproducible_and_pass_the_workflows_test(afdg, scratch):
    shell = Shell(scratch / "work")
    pack = shlex.join([str(ROOT / "sdk/package"), "--afdg", str(afdg)])
    shell(f"{pack} --out first && umask 077 && TZ=Asia/Tokyo {pack} --out second && diff -r first second")
    shell(shlex.join([str(ROOT / ".github/try-packages.sh"), "first"]))
