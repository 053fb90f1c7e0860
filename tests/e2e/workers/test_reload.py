"""`afdg dev` serves changed code, the old code after an error, and the same data after an API change."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from support.processes import is_alive
from support.waiting import SECONDS_MAX, wait_for_ready_file, wait_until
from workers.client import POLL_SECONDS, Client
from workers.project import LANGUAGES, Project

# The replacements that add a field to the request.
NEW_FIELD = {
    "python": {"greet(self)": 'greet(self, title: str = "")', "{self.ctx.key}": "{title}{self.ctx.key}"},
    "typescript": {
        "z.object({})": 'z.object({ title: z.string().default("") })',
        "(ctx, _)": "(ctx, { title })",
        "${ctx.key}": "${title}${ctx.key}",
    },
}


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_development_grid_reloads_its_code(afdg: Path, full: bool, scratch: Path, language: str) -> None:
    dev = Dev(afdg, scratch, language)
    with dev.running():
        seconds = max(check_changed_code(dev) for _ in range(20 if full else 1))
        check_errors(dev)
        check_changed_api(dev)
    print(f"changed code answers in {seconds:.1f} s")


class Dev:
    """`afdg dev` with the greeter of one language."""

    def __init__(self, afdg: Path, folder: Path, language: str) -> None:
        self.language, self.agent = language, f"{language}.v1.Greeter/ann"
        self.file, self.module = (name + LANGUAGES[language] for name in ["greeter", "greeting"])
        self.project = Project(afdg, folder / "project", self.file)
        self.project.copy(self.module)
        self.greeting, self._count = "Hello", 0
        self._ready, self._log = folder / "ready.json", folder / "dev.log"

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Ends the grid as Ctrl-C does."""
        command = [self.project.afdg, "dev", self.file, "--listen=127.0.0.1:0", "--ready-file", self._ready]
        # Python's cache of compiled modules must not hide a change.
        variables = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                command, cwd=self.project.folder, env=variables, stdout=log, stderr=log
            )
        try:
            self.address = wait_for_ready_file(self._process, self._ready)["endpoint"].removeprefix("http://")
            self.client = Client(self.address, self.project)
            yield
            workers = psutil.Process(self._process.pid).children(recursive=True)
            self._process.send_signal(signal.SIGINT)
            assert self._process.wait(SECONDS_MAX) == 0
            wait_until("the workers end", lambda: not any(map(is_alive, workers)), pause_seconds=POLL_SECONDS)
        except BaseException:
            print(f"the end of the log for {self.file}:", *self.log().splitlines()[-30:], sep="\n")
            raise
        finally:
            self._process.kill()
            self._process.wait()

    def greet(self, with_retries: bool = False, **fields: str) -> str:
        """Also checks that the agent has counted each call once."""
        call = self.client.call_with_retries if with_retries else self.client.call
        reply = call(self.agent, "Greet", **fields)
        self._count += 1
        assert reply.count == self._count, f"call {self._count}: {reply}"
        return str(reply.text)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        def check() -> object:
            assert self._process.poll() is None, f"the grid has exited before: {what}"
            return condition()

        wait_until(what, check, pause_seconds=POLL_SECONDS)

    def log(self) -> str:
        return self._log.read_text()


def check_changed_code(dev: Dev) -> float:
    """Changes an imported module, and returns the time until it answers. No call fails meanwhile."""
    assert dev.greet() == f"{dev.greeting}, ann"
    module, old, began = dev.project.folder / dev.module, dev.greeting, time.monotonic()
    dev.greeting, second = "Howdy" if old == "Hello" else "Hello", int(module.stat().st_mtime)
    # As editors do, replace the file. Its size and the second of its last change stay the same.
    saved = module.with_suffix(".saved")
    saved.write_text(module.read_text().replace(old, dev.greeting))
    os.utime(saved, (second, second + time.time() % 1))
    saved.replace(module)
    dev.wait("the changed code answers", lambda: dev.greet() == f"{dev.greeting}, ann")
    return time.monotonic() - began


def check_errors(dev: Dev) -> None:
    module = dev.project.folder / dev.module
    text = module.read_text()
    for mistake, report in [("(((", dev.module), ("undefined_name", "undefined_name")]:
        reported = len(dev.log())
        module.write_text(f"{text}{mistake}\n")
        dev.wait(f"the log reports {report}", lambda at=reported, it=report: it in dev.log()[at:])
        assert dev.greet() == f"{dev.greeting}, ann"
    module.write_text(text.replace(dev.greeting, "Welcome"))
    dev.greeting = "Welcome"
    dev.wait("the repaired code answers", lambda: dev.greet() == "Welcome, ann")


def check_changed_api(dev: Dev) -> None:
    """The grid restarts on the same address."""
    dev.project.edit(dev.file, NEW_FIELD[dev.language])
    [proto] = (dev.project.proto / dev.language).rglob("*.proto")
    dev.wait("the .proto has the new field", lambda: "title" in proto.read_text())
    dev.client = Client(dev.address, dev.project)
    dev.wait(
        "the new field arrives", lambda: dev.greet(with_retries=True, title="Dr. ") == "Welcome, Dr. ann"
    )
