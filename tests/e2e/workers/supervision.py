"""The steps of `isolation` in which processes end."""

import concurrent.futures
from pathlib import Path

from local_grid import SECONDS_MAX

from workers.grid import NODES, PEER_TOKEN, WorkerGrid
from workers.rogues import PANICKED, Rogue, expect

# The act, its place, its argument, and a text of its error.
SMALL_LOSSES = [
    ("fork-and-exit", "action", "", "exit status: 7"),
    ("loop", "handler", "", "--worker-hang-ms"),
    ("take-mib", "action", 4_096, "--worker-memory-mib"),
]
FULL_LOSSES = [
    ("exit-process", "handler", "", "exit status: 7"),
    ("crash", "handler", "", "SIGSEGV"),
    ("loop", "action", "", "--worker-hang-ms"),
    ("take-mib", "handler", 4_096, "--worker-memory-mib"),
]
THREAD_LOSSES = [
    ("exit-process", "thread", "", "exit status: 7"),
    ("take-mib", "thread", 4_096, "--worker-memory-mib"),
]
EXIT_FATAL = 3


def check_lost_workers(rogue: Rogue, full: bool) -> None:
    """Each act takes three workers with it. A worker's children end with it."""
    processes = [rogue.process(), rogue.process("start-child")]
    losses = SMALL_LOSSES + FULL_LOSSES if full else SMALL_LOSSES
    for act, place, argument, text in losses + (THREAD_LOSSES if full and rogue.language == "python" else []):
        expect(rogue.fail(act, place, argument), PANICKED, text)
    rogue.grid.wait_for_exits("the first worker and its child", processes)


def check_leak(rogue: Rogue, limit_mib: int) -> None:
    """A worker between its limit and twice its limit is replaced, and its turns succeed."""
    worker = rogue.process("take-mib", limit_mib)
    rogue.grid.wait_for_exits("the leaking worker", [worker])
    assert rogue.process() != worker


def check_environment(grid: WorkerGrid) -> None:
    for node in NODES:
        assert PEER_TOKEN in Path(f"/proc/{grid.running[node].pid}/environ").read_text()
    for worker in grid.workers(grid.leader()):
        assert PEER_TOKEN not in str(worker.environ()), f"{worker.cmdline()} has the peer token"


def check_killed_node(grid: WorkerGrid, rogues: list[Rogue]) -> None:
    """A looping handler keeps its worker from noticing that the socket has closed."""
    leader, markers = grid.leader(), [grid.folder / f"{rogue.language}-loops" for rogue in rogues]
    children = [rogue.process("start-child") for rogue in rogues]
    processes = grid.descendants(leader)
    assert set(children) < set(processes)
    with concurrent.futures.ThreadPoolExecutor(len(rogues)) as pool:
        calls = [
            pool.submit(rogue.do, "loop-once", argument=marker)
            for rogue, marker in zip(rogues, markers, strict=True)
        ]
        grid.wait("the handlers loop", lambda: all(marker.exists() for marker in markers))
        grid.kill(leader)
        grid.wait_for_exits("the workers and their children", processes)
        assert [call.result() for call in calls] == ["repeated"] * len(rogues)


def check_failed_starts(grid: WorkerGrid) -> None:
    """The node ends, so that the regions and the operator don't rely on it."""
    node = next(node for node in NODES if node in grid.running)
    processes, file = grid.descendants(node), grid.project.files[0]
    file.write_text('raise RuntimeError("the licence has expired")\n')
    for worker in grid.workers(node):
        if str(file) in worker.cmdline():
            worker.kill()
    assert grid.running[node].wait(SECONDS_MAX) == EXIT_FATAL
    del grid.running[node]
    assert "the licence has expired" in grid.log(node)
    grid.wait_for_exits("the node's other workers", processes)
