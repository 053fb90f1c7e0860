"""A client in the cluster that never repeats a call."""

import contextlib
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field

from .grid import IMAGE, HelmRelease

KEYS = 16
# In the working directory of the client's pod.
STOP_FILE = "stop"


@dataclass
class Outcomes:
    successes: int = 0
    errors: list[str] = field(default_factory=list)


@contextlib.contextmanager
def calls(grid: HelmRelease, agent_type: str, method: str, request: str) -> Iterator[Outcomes]:
    """Calls the agents with the keys below `KEYS` in turn. The outcomes are complete after the block."""
    pod = f"load-{next(grid.numbers)}"
    grid.start_client(pod, IMAGE)
    call = f"afdg call {agent_type}/$((n % {KEYS})) {method} {shlex.quote(request)} --timeout 10s"
    script = f"""n=0; until [ -e {STOP_FILE} ]; do
        if error=$({call} 2>&1 >/dev/null); then echo ok; else echo $error; fi; n=$((n + 1)); sleep 0.05
    done"""
    command = grid.cluster.inside(
        "kubectl", f"--namespace={grid.namespace}", "exec", pod, "--", "sh", "-c", script
    )
    outcomes = Outcomes()
    with tempfile.TemporaryFile("w+") as log:
        with subprocess.Popen(command, stdout=log) as client:
            try:
                yield outcomes
            finally:
                grid.kubectl("exec", pod, "--", "sh", "-c", f": > {STOP_FILE}")
        log.seek(0)
        lines = log.read().splitlines()
    assert client.returncode == 0 and len(lines) > KEYS, lines
    outcomes.successes, outcomes.errors = lines.count("ok"), [line for line in lines if line != "ok"]
    print(f"{outcomes.successes} calls have succeeded, and {len(outcomes.errors)} have failed")
    grid.kubectl("delete", "pod", pod)
