"""The steps of test_isolation.py in which processes end."""

import concurrent.futures
import contextlib

import psutil

from support.grid import NODES, PEER_TOKEN, REASON, Grid
from support.processes import is_alive
from support.waiting import SECONDS_MAX
from workers.grid import descendants, programs_of, some_leader, wait_for_exits, workers_of
from workers.project import Project
from workers.rogues import PANICKED, Rogue, expect

EXITED, HUNG, TOO_LARGE = "exit status: 7", "--worker-hang-ms", "--worker-memory-mib"
# A worker that takes memory in several rounds answers meanwhile, so even a slow one does not count as hung.
ROUNDS = 64
HOG_MIB = 4_096
# The act, its place, its argument, and a text of its error. Only Python has threads.
SMALL_LOSSES = [
    ("fork-and-exit", "handler", "", EXITED),
    ("exit-process", "thread", "", EXITED),
    ("loop", "handler", "", HUNG),
]
FULL_LOSSES = [
    *SMALL_LOSSES,
    ("exit-process", "handler", "", EXITED),
    ("exit-process", "action", "", EXITED),
    ("crash", "handler", "", "SIGSEGV"),
    ("loop", "action", "", HUNG),
    # On a slow machine, a worker that takes all of it at once reaches the limit of its silence first.
    *(("take-mib", place, HOG_MIB, "was killed") for place in ["handler", "action", "thread"]),
]
EXIT_FATAL = 3


def check_lost_workers(rogue: Rogue, full: bool, limit_mib: int) -> None:
    """Each act ends several workers."""
    hog = ("take-mib", "rounds", 4 * limit_mib // ROUNDS, TOO_LARGE)
    for act, place, argument, text in [*(FULL_LOSSES if full else SMALL_LOSSES), hog]:
        if place in ["handler", "rounds"]:
            expect(rogue.fail(act, place, argument), PANICKED, text)
        elif place == "action" or rogue.language == "python":
            # As after a panic in Rust, the action may have had an effect, so an operator decides.
            expect(rogue.fail(act, place, argument), "TURN_STUCK", "panicked", text)
            [turn] = rogue.grid.lines("stuck-turn", "list", f"--type={rogue.language}.v1.Rogue")
            rogue.grid.output("stuck-turn", "abandon", turn["name"], REASON)


def check_leak(rogue: Rogue, limit_mib: int) -> None:
    """A worker between its limit and twice its limit is replaced, and its turns succeed."""
    wait_for_exits(
        rogue.grid, "the leaking worker", rogue.processes("take-mib", "rounds", limit_mib // ROUNDS)
    )


def check_no_process_is_left(grid: Grid) -> None:
    """The children of lost workers have ended too, and the node has reaped its own."""
    servers, leader = {server.pid for server in grid.running.values()}, some_leader(grid)
    # `processes.no_survivors` makes this process the parent of all orphans.
    wait_for_exits(
        grid, "the orphans", [one for one in psutil.Process().children() if one.pid not in servers]
    )
    node = psutil.Process(grid.running[leader].pid)
    grid.wait("the node has no zombies", lambda: all(map(is_alive, node.children())))


def check_environment(grid: Grid) -> None:
    # The leader may still be replacing workers.
    leader = some_leader(grid)
    node = next(node for node in NODES if node != leader)
    assert psutil.Process(grid.running[node].pid).environ()["AFDG_PEER_TOKEN"] == PEER_TOKEN
    assert len(workers := workers_of(grid, node)) >= len(programs_of(grid, node)), workers
    for worker in workers:
        assert PEER_TOKEN not in worker.environ().values(), f"{worker.cmdline()} has the peer token"


def check_killed_node(grid: Grid, rogues: list[Rogue]) -> None:
    """A looping handler keeps its worker from noticing that the socket has closed."""
    leader, markers = some_leader(grid), [grid.folder / f"{rogue.language}-loops" for rogue in rogues]
    processes = [child for rogue in rogues for child in rogue.processes("start-child")]
    with concurrent.futures.ThreadPoolExecutor(len(rogues)) as pool:
        calls = [
            pool.submit(rogue.do, "loop-once", argument=marker)
            for rogue, marker in zip(rogues, markers, strict=True)
        ]
        grid.wait("the handlers loop", lambda: all(marker.exists() for marker in markers))
        processes += descendants(grid, leader)
        grid.kill(leader)
        wait_for_exits(grid, "the workers and their children", processes)
        assert [call.result() for call in calls] == ["repeated"] * len(rogues)


def check_failed_starts(grid: Grid, project: Project) -> None:
    """The node ends, so that the regions and the operator don't rely on it."""
    node = next(node for node in NODES if node in grid.running)
    processes, file = descendants(grid, node), project.files[0]
    file.write_text('raise RuntimeError("the licence has expired")\n')
    for worker in workers_of(grid, node):
        with contextlib.suppress(psutil.NoSuchProcess):
            if str(file) in worker.cmdline():
                worker.kill()
    assert grid.running[node].wait(SECONDS_MAX) == EXIT_FATAL
    del grid.running[node]
    assert "the licence has expired" in grid.log(node)
    wait_for_exits(grid, "the node's other workers", processes)
