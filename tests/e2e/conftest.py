"""The options and fixtures of all end-to-end tests."""

import gc
import os
import resource
import signal
import tempfile
import threading
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser

from support import browser, forms, processes, programs, sdks, tools
from support.grid import Grid

# Tests with these markers use all cores, and some share a target directory.
EXCLUSIVE_MARKERS = {"long", "project", "install", "kubernetes"}
AUTHOR_TARGET = tools.CACHE / "target"
# Cargo never deletes the output for the temporary projects of earlier runs.
AUTHOR_TARGET_BYTES_MAX = 12 << 30
# Time after its time limit in which a test can end by itself.
UNWIND_SECONDS_MAX = 15
BACKSTOP = pytest.StashKey[threading.Timer]()


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("afdg", "other programs and sizes than those of the tests")
    group.addoption("--earlier", help="upgrades: a commit or a binary to start from")
    group.addoption("--same-format", action="store_true", help="--earlier has the current format version")
    group.addoption("--agents", type=int, help="shifts and the large query: at least 100 accounts")
    group.addoption("--regions", type=int, help="disk space: the number of regions")
    group.addoption("--tenths", type=int, help="full disks: the part of the agents that is deleted first")


def pytest_configure() -> None:
    # Like Ctrl-C, SIGTERM then runs the fixtures that clean up.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # A script's background job ignores SIGINT. The programs that tests interrupt would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # Fail points abort nodes, and some handlers crash their workers.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Runs the tests that share a grid in one process. Otherwise, each process would start its own."""
    for item in items:
        if "shared_grid" in item.fixturenames:
            item.add_marker(pytest.mark.xdist_group(item.nodeid.rpartition("/test_")[0]))


def pytest_collection_finish() -> None:
    # Makes the collection of garbage after each test cheap.
    gc.freeze()


def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> None:
    """A test that has reached its limit may still wait for a thread, which waits for a process."""
    item.stash[BACKSTOP] = threading.Timer(settings.timeout + UNWIND_SECONDS_MAX, processes.kill_descendants)
    item.stash[BACKSTOP].daemon = True
    item.stash[BACKSTOP].start()


def pytest_timeout_cancel_timer(item: pytest.Item) -> None:
    if BACKSTOP in item.stash:
        item.stash[BACKSTOP].cancel()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Shows the logs of a fixture's grid, because the fixture does not see the test's failure."""
    report = yield
    grid = (getattr(item, "funcargs", None) or {}).get("grid")
    if report.failed and isinstance(grid, Grid):
        report.sections.append(("Logs of the grid", grid.ends_of_logs()))
    return report


@pytest.fixture(scope="session")
def afdg() -> Path:
    """The program under test."""
    program = Path(os.environ.get("AFDG_PROGRAM") or tools.ROOT / "target/debug/afdg").resolve()
    if not program.is_file():
        pytest.fail(
            f"{program} is missing: run `cargo build --workspace`, or set AFDG_PROGRAM", pytrace=False
        )
    return program


@pytest.fixture(scope="session", params=[forms.SHORT, forms.FULL])
def full(request: pytest.FixtureRequest) -> bool:
    """Selects large sizes, more faults, and the purchases of CDNOW."""
    return bool(request.param)


@pytest.fixture
def earlier(request: pytest.FixtureRequest, afdg: Path, scratch: Path) -> Path:
    """The program of `--earlier`, or of the test's commit, or else `afdg` with the previous format."""
    name = request.config.getoption("earlier") or getattr(request, "param", None)
    return programs.binary_of(name) if name else programs.imitate_earlier(afdg, scratch)


@pytest.fixture(scope="session")
def author_env() -> dict[str, str]:
    """The environment for cargo in an author's project: the project's own profiles, and a shared target."""
    own = {name: value for name, value in os.environ.items() if not name.startswith("CARGO_PROFILE_")}
    return own | {
        "CARGO_TARGET_DIR": str(AUTHOR_TARGET),
        "CARGO_TERM_COLOR": "never",
        "CARGO_INCREMENTAL": "0",
    }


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
    # Kafka clients try to reconnect until they are destroyed.
    gc.collect()


@pytest.fixture(scope="session")
def buf() -> Path:
    return tools.buf()


@pytest.fixture(scope="session")
def python_sdk() -> Path:
    return sdks.python_sdk()


@pytest.fixture(scope="session")
def node_sdk() -> Path:
    return sdks.node_sdk()


@pytest.fixture(scope="session")
def helm() -> Path:
    return tools.helm()


@pytest.fixture(scope="session")
def prometheus() -> Path:
    return tools.prometheus()


@pytest.fixture
def duckdb(monkeypatch: pytest.MonkeyPatch) -> None:
    """Puts DuckDB on PATH."""
    monkeypatch.setenv("PATH", f"{tools.duckdb().parent}:{os.environ['PATH']}")


@pytest.fixture
def chromium(scratch: Path) -> Iterator[Browser]:
    with browser.running() as started:
        yield started
