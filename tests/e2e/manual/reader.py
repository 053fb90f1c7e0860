"""Follows a page as its reader would, in one language: applies its diffs, and runs its `console` blocks.

Such a block has commands after `$`, each followed by its whole output. White space does not count, `...`
stands for any text, and ids and times stand for any others. `^C` ends a command that keeps running.
"""

import os
import random
import re
import select
import shlex
import shutil
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from manual import quotes
from support import sdks
from support.waiting import SECONDS_MAX, wait_for_ready_file, wait_until

ENDINGS = {"python": ".py", "typescript": ".ts", "rust": ".rs"}
# These commands apply to one language only. `cargo test --workspace` runs the tests in Rust.
TEST_COMMANDS = {"pytest ": "python", "npx tsx --test ": "typescript", "cargo test": None}
# These only read, and are repeated because the effect that they show may need a moment.
READS = re.compile(r"afdg (call \S+ Get|agent (list|logs)|topic read|message (list|history)|\w+ list)")
VARYING = [
    r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}",
    r"\d{4}-\d\d-\d\dT[\d:]{8}Z",
    r"list-[0-9a-f]{8}",
    r"\b\d+m?s\b",
]
PORTS = {"--listen": 7400, "--http-listen": 7470, "--console-listen": 7480, "--kafka-listen": 9092}


@dataclass(frozen=True)
class Step:
    command: str
    output: str

    def matches(self, output: str) -> bool:
        parts = _plain(self.output.removesuffix("^C\n")).split("...")
        return re.fullmatch(".*".join(map(re.escape, parts)), _plain(output)) is not None


def _plain(text: str) -> str:
    return "".join(re.sub("|".join(VARYING), "?", text).split())


def steps_of(block: str) -> list[Step]:
    parts = re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", block, re.MULTILINE)
    return [Step(command.partition("  # ")[0].strip(), output) for command, output in parts]


class Reader:
    """A project's folder with all examples of one language, and terminals in that folder."""

    def __init__(self, afdg: Path, folder: Path, language: str):
        self.folder = folder
        # With an address of its own, the page's ports are free, and no command reaches someone else's grid.
        self.host = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}.1"
        self._afdg = afdg
        self._language = language
        self._changed: set[str] = set()
        self._grid: subprocess.Popen[bytes] | None = None
        self._log = folder / "grid.log"
        python = sdks.python_sdk()
        self.path = f"{folder}/bin:{python.parent}:{os.environ['PATH']}"
        self._env = {name: value for name, value in os.environ.items() if not name.startswith("AFDG_")} | {
            "PATH": self.path,
            "AFDG_ENDPOINT": f"{self.host}:7400",
            # The checkout's SDK has no package with the program.
            "AFDG_PROGRAM": str(afdg),
            "no_proxy": self.host,
        }
        (folder / "bin").mkdir(parents=True)
        (folder / "bin/afdg").symlink_to(afdg)
        (folder / "bin/pytest").write_text(f'#!/bin/sh\nexec {python} -m pytest "$@"\n')
        (folder / "bin/pytest").chmod(0o755)
        (folder / "node_modules").symlink_to(sdks.node_sdk())
        (folder / "package.json").write_text('{"type": "module"}')
        for pattern in ["python/*.py", "typescript/*.ts", "html/*"]:
            for file in quotes.EXAMPLES.glob(pattern):
                (folder / file.name).write_text(self._localized(file.read_text()))

    def follow(self, page: Path) -> None:
        blocks = re.findall(r"^```(console|diff)\n(.*?)^```$", page.read_text(), re.DOTALL | re.MULTILINE)
        try:
            for kind, block in blocks:
                if kind == "diff":
                    self._apply(block.split()[1])
                else:
                    for step in steps_of(block):
                        self.take(step)
        finally:
            print(self._log.read_text() if self._grid else "")

    def take(self, step: Step) -> None:
        print(f"$ {step.command}")
        words = shlex.split(self._localized(step.command))
        languages = [one for start, one in TEST_COMMANDS.items() if step.command.startswith(start)]
        if languages and languages != [self._language]:
            return
        if words[0] == "export" and "$(" not in step.command:
            self._env |= dict(word.split("=", 1) for word in words[1:])
        elif words[0] == "export":
            name = words[1].partition("=")[0]
            self._env[name] = self._run(f"{step.command}; printf %s ${name}")[1]
        elif words[:2] == ["afdg", "dev"]:
            self._start_grid(Path(words[2]).stem, words[3:])
        elif words[-1] == "&":
            server = psutil.Process(self._spawn(words[:-1]).pid)
            wait_until("the server listens", server.net_connections, pause_seconds=0.05)
        elif step.output.endswith("^C\n"):
            self._watch(words, step)
        elif READS.match(step.command):
            wait_until(str(step), lambda: self._succeeds(step), pause_seconds=0.2)
        else:
            assert self._succeeds(step), step

    def stop_grid(self) -> None:
        if self._grid and self._grid.poll() is None:
            self._grid.send_signal(signal.SIGINT)
            assert self._grid.wait(SECONDS_MAX) == 0

    def _apply(self, name: str) -> None:
        if name.endswith(ENDINGS[self._language]):
            # The pages tell their readers to stop the grid before they edit.
            self.stop_grid()
            self._changed.add(Path(name).stem)
            shutil.copy(quotes.file_of(name, version=2), self.folder)

    def _start_grid(self, example: str, options: list[str]) -> None:
        self.stop_grid()
        ready = self.folder / "ready.json"
        ready.unlink(missing_ok=True)
        if self._language == "rust":
            self._env["EXAMPLE"] = f"v2/{example}" if example in self._changed else example
            size = [] if "--nodes" in options else ["--nodes=1"]
            command = [self._afdg.with_name("afdg-example-manual"), "--dev", "--catalogs=1", *size]
        else:
            command = ["afdg", "dev", example + ENDINGS[self._language]]
        command += [*options, *(f"{name}={self.host}:{port}" for name, port in PORTS.items())]
        with self._log.open("ab") as log:
            self._grid = self._spawn([*command, f"--ready-file={ready}"], stdout=log, stderr=log)
        wait_for_ready_file(self._grid, ready)

    def _watch(self, words: list[str], step: Step) -> None:
        process, output = self._spawn(words, stdout=subprocess.PIPE), b""
        assert process.stdout
        while not step.matches(output.decode()):
            assert select.select([process.stdout], [], [], SECONDS_MAX)[0], f"{step}: {output!r}"
            more = os.read(process.stdout.fileno(), 65_536)
            assert more, f"{step} has ended: {output!r}"
            print(more.decode(errors="replace"))
            output += more
        process.kill()

    def _succeeds(self, step: Step) -> bool:
        command = re.sub(r"(?<=\w)\.py\b", ENDINGS[self._language], step.command)
        if "p1_..." in command:
            wait_until("the log has a promise", lambda: "p1_" in self._log.read_text(), pause_seconds=0.1)
            command = command.replace("p1_...", re.findall(r"p1_[\w-]+", self._log.read_text())[-1])
        code, output = self._run(command)
        return code == step.output.startswith("error") and step.matches(output)

    def _run(self, command: str) -> tuple[int, str]:
        shell = ["bash", "-euo", "pipefail", "-c", self._localized(command)]
        process = self._spawn(shell, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        output = process.communicate(timeout=SECONDS_MAX)[0].decode()
        print(output)
        return process.returncode, output.replace(self.host, "127.0.0.1")

    def _spawn(self, command: list[Any], **options: Any) -> subprocess.Popen[bytes]:
        """The fixture `scratch` ends the process."""
        return subprocess.Popen(command, cwd=self.folder, env=self._env, stdin=subprocess.DEVNULL, **options)

    def _localized(self, text: str) -> str:
        return text.replace("127.0.0.1", self.host)
