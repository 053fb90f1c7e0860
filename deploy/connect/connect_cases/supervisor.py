"""Starts servers, watches them, and ends them."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from . import Failure
from .commands import Command

# Time limit of each wait. It suits a busy machine, and is below Connect's default delay for a takeover.
SECONDS_MAX = 240
LOG_LINES_SHOWN = 20


class Supervisor(contextlib.ExitStack):
    """Owns servers until the end of a `with` block. Their logs are in `folder`."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self._running: dict[str, tuple[subprocess.Popen[bytes], signal.Signals]] = {}

    def start(
        self,
        name: str,
        command: Command,
        variables: Mapping[str, str] | None = None,
        kill_signal: signal.Signals = signal.SIGKILL,
        **options: Any,
    ) -> None:
        """Starts a server with additional variables. `options` are those of `subprocess.Popen`."""
        # The kernel ends the server if this process is killed.
        guard = ["setpriv", f"--pdeathsig={kill_signal.name}"]
        with (self.folder / f"{name}.log").open("a") as log:
            process = subprocess.Popen(
                [*guard, *command],
                env=environment(variables or {}),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                # Ctrl-C must not reach the servers, which end in the reverse order of their start.
                start_new_session=True,
                **{"cwd": self.folder, **options},
            )
        self._running[name] = process, kill_signal
        self.callback(self.kill, name)

    def kill(self, name: str) -> None:
        """Ends a server without a shutdown, if it runs."""
        if name in self._running:
            process, kill_signal = self._running.pop(name)
            process.send_signal(kill_signal)
            process.wait()

    def wait(self, what: str, condition: Callable[[], object], seconds: float = SECONDS_MAX) -> None:
        """Waits for a condition, but fails as soon as a server has exited."""
        give_up = time.monotonic() + seconds
        while not condition():
            for name, (process, _) in self._running.items():
                if process.poll() is not None:
                    log = (self.folder / f"{name}.log").read_text(errors="replace").splitlines()
                    end = "\n".join(log[-LOG_LINES_SHOWN:])
                    raise Failure(f"{name} has exited with {process.returncode}. Its log ends with:\n{end}")
            if time.monotonic() > give_up:
                raise Failure(f"not within {seconds} s: {what}")
            time.sleep(0.5)


def environment(variables: Mapping[str, str]) -> dict[str, str]:
    """Returns `variables`, and the user's variables except those that lead to other servers or accounts."""

    def is_harmless(name: str) -> bool:
        prefixes = ("AFDG_", "AWS_", "MARIADB_", "MYSQL_", "OTEL_", "PG", "WEED_")
        return not name.startswith(prefixes) and not name.upper().endswith("_PROXY")

    return {name: value for name, value in os.environ.items() if is_harmless(name)} | dict(variables)
