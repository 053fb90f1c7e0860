"""The programs under test, with a wall clock that the test sets."""

import os
import shlex
import struct
import subprocess
import time
from pathlib import Path

from support.tools import ROOT
from support.waiting import SECONDS_MAX

# The time at which the data of every release was written: 2026-01-01T00:00Z, in seconds since the Unix epoch.
WRITTEN_S = 1_767_225_600


class Programs:
    """Scripts in `folder` that start `afdg`, and `node`, a region node with the agents of the tests.

    Their clock starts at WRITTEN_S, so that no id, timer or record depends on the day of the test.
    """

    def __init__(self, afdg: Path, node: Path, folder: Path) -> None:
        self.folder = folder
        self._control = folder / "clock"
        self.set_clock(minutes=0)
        shim = folder / "shim.so"
        source = ROOT / "tests/stress/chaos/shim.c"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", shim, source, "-ldl"], check=True)
        variables = [
            f"LD_PRELOAD={shim}",
            f"CHAOS_CONTROL={self._control}",
            f"XDG_CONFIG_HOME={folder}/config",
        ]
        self.afdg = self._script("afdg", [*variables, str(afdg)])
        self.node = self._script("node", [*variables, "CONSOLE_TEST_NODE=1", str(node)])

    def set_clock(self, minutes: int) -> None:
        """Sets the clock to that many minutes after WRITTEN_S. No program may be running."""
        shift_ns = (WRITTEN_S + 60 * minutes) * 10**9 - time.time_ns()
        self._control.write_bytes(struct.pack("3q", shift_ns, 0, 0))

    def _script(self, name: str, command: list[str]) -> Path:
        script = self.folder / name
        inherited = [f"--unset={variable}" for variable in os.environ if variable.startswith("AFDG_")]
        script.write_text(f'#!/bin/sh\nexec env {shlex.join([*inherited, *command])} "$@"\n')
        script.chmod(0o755)
        return script


def execute(*command: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs a command with these AFDG variables and no others."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("AFDG_")}
    return subprocess.run(
        command, env=inherited | variables, input="", capture_output=True, text=True, timeout=SECONDS_MAX
    )


def output(*command: str | Path) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = execute(*command)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout
