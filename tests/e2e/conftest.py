"""The fixtures of all end-to-end tests. Most tests only run one of the programs in this folder."""

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from support import processes, sdks, tools

# A program that test_python.py runs.
collect_ignore = ["test_clients.py"]

# Tests with these markers use all cores, and some share a target directory.
EXCLUSIVE_MARKERS = {"long", "project", "install", "kubernetes"}
AUTHOR_TARGET = tools.CACHE / "target"
# Cargo never deletes the output for the temporary projects of earlier runs.
AUTHOR_TARGET_BYTES_MAX = 12 << 30
# Time for an interrupted check to print the logs of its servers.
INTERRUPT_SECONDS_MAX = 15


def pytest_configure() -> None:
    # Like Ctrl-C, SIGTERM then runs the fixtures that clean up.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.fixture(scope="session")
def afdg() -> Path:
    """The program under test."""
    program = Path(os.environ.get("AFDG_PROGRAM") or tools.ROOT / "target/debug/afdg").resolve()
    if not program.is_file():
        pytest.fail(
            f"{program} is missing: run `cargo build --workspace`, or set AFDG_PROGRAM", pytrace=False
        )
    return program


@pytest.fixture(scope="session")
def author_env() -> dict[str, str]:
    """The environment for cargo in an author's project: the project's own profiles, and a shared target."""
    own = {name: value for name, value in os.environ.items() if not name.startswith("CARGO_PROFILE_")}
    return own | {
        "CARGO_TARGET_DIR": str(AUTHOR_TARGET),
        "CARGO_TERM_COLOR": "never",
        "CARGO_INCREMENTAL": "0",
    }


@pytest.fixture
def check() -> Callable[..., None]:
    """A function that runs a program of this folder, which must succeed. Pytest captures its output."""

    def run(program: str, *arguments: str | Path, env: dict[str, str] | None = None) -> None:
        command = [sys.executable, "-u", str(Path(__file__).with_name(program)), *map(str, arguments)]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, env=env)
        try:
            code = process.wait()
        except pytest.fail.Exception:
            # The test has reached its time limit.
            process.send_signal(signal.SIGINT)
            processes.wait_for_exit(process, INTERRUPT_SECONDS_MAX)
            raise
        if code != 0:
            pytest.fail(f"{program} has exited with {code}", pytrace=False)

    return run


@pytest.fixture(autouse=True)
def exclusion(request: pytest.FixtureRequest) -> Iterator[None]:
    """Runs the tests with `EXCLUSIVE_MARKERS` one at a time, also across runs."""
    if EXCLUSIVE_MARKERS.isdisjoint(marker.name for marker in request.node.iter_markers()):
        yield
        return
    with tools.lock("exclusive"):
        tools.delete_if_larger(AUTHOR_TARGET, AUTHOR_TARGET_BYTES_MAX)
        yield


@pytest.fixture(autouse=True)
def scratch(exclusion: None, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder in $TMPDIR. After the test, its processes are killed and this folder is deleted."""
    # The path is short because it will contain Unix sockets.
    with tempfile.TemporaryDirectory(prefix="afdg-") as folder, processes.no_survivors():
        # PostgreSQL runs as another user.
        os.chmod(folder, 0o711)
        monkeypatch.setenv("TMPDIR", folder)
        yield Path(folder)


@pytest.fixture(scope="session")
def buf() -> Path:
    return tools.buf()


@pytest.fixture(scope="session")
def python_sdk() -> Path:
    return sdks.python_sdk()


@pytest.fixture(scope="session")
def node_sdk() -> Path:
    return sdks.node_sdk()


@pytest.fixture
def helm(monkeypatch: pytest.MonkeyPatch) -> None:
    """Puts `helm` on PATH."""
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{tools.helm().parent}")
