"""Runs the commands of the manual's pages as a reader would, but on free ports."""

import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from support.tools import ROOT
from support.waiting import wait_for_ready_file

START_GRID = "cargo run -- dev"
# For each port: the option of `afdg dev`, its default, and its name in the ready file.
PORTS = [
    ("--listen", "127.0.0.1:7400", "endpoint"),
    ("--console-listen", "127.0.0.1:7480", "console"),
    ("--kafka-listen", "127.0.0.1:9092", "kafka"),
]
# The HTTP port has no default. Pages pass this address.
HTTP_ADDRESS = "127.0.0.1:7470"
START_SECONDS_MAX = COMMAND_SECONDS_MAX = 60


@dataclass(frozen=True)
class Command:
    text: str
    # Empty if the command has no comment.
    comment: str


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)


def commands(page: str) -> list[Command]:
    lines = "".join(blocks(page, "sh")).replace("\\\n", "").splitlines()
    parts = [line.partition(" # ") for line in lines if line]
    return [Command(text.strip(), comment) for text, _, comment in parts]


class Terminal:
    """A shell in a folder that looks like a checkout after `cargo build`."""

    def __init__(self, afdg: Path, folder: Path):
        self.folder = folder
        self._afdg = afdg
        self._exports: list[str] = []
        self._addresses: dict[str, str] = {}
        self._env = {name: value for name, value in os.environ.items() if not name.startswith("AFDG_")}
        self._env["no_proxy"] = "127.0.0.1"
        (folder / "target/debug").mkdir(parents=True)
        (folder / "target/debug/afdg").symlink_to(afdg)
        for name in ["proto", "examples"]:
            (folder / name).symlink_to(ROOT / name)

    def start_grid(self, *arguments: str) -> None:
        """Starts `afdg dev`. The fixture `scratch` ends it, and pytest captures its log."""
        assert not self._addresses, "a grid runs already"
        ready = self.folder / "ready.json"
        options = [f"{option}=127.0.0.1:0" for option, _, _ in PORTS]
        given = [argument.replace(HTTP_ADDRESS, "127.0.0.1:0") for argument in arguments]
        command = [self._afdg, "dev", *given, *options, "--ready-file", ready]
        grid = subprocess.Popen(command, stdin=subprocess.DEVNULL, env=self._env)
        found = wait_for_ready_file(grid, ready, START_SECONDS_MAX)
        self._addresses = {default: found[name].removeprefix("http://") for _, default, name in PORTS}
        if HTTP_ADDRESS in arguments:
            self._addresses[HTTP_ADDRESS] = found["http"].removeprefix("http://")
        self._env["AFDG_ENDPOINT"] = found["endpoint"]

    def save(self, name: str, text: str) -> None:
        (self.folder / name).write_text(self._with_free_ports(text))

    def run(self, command: str) -> tuple[int, str]:
        """Returns the exit code and all output. An `export` also applies to later commands."""
        script = "\n".join([*self._exports, self._with_free_ports(command)])
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=self.folder,
            env=self._env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
        )
        print(f"$ {command}\n{done.stdout}")
        if command.startswith("export "):
            self._exports.append(command)
        return done.returncode, done.stdout

    def _with_free_ports(self, text: str) -> str:
        # Otherwise, a command could reach someone else's grid on the default ports.
        assert self._addresses, "no grid runs yet"
        return re.sub(r"127\.0\.0\.1:\d+", lambda address: self._addresses[address[0]], text)
