"""Runs the servers of a grid one at a time, with a clock that stands still, so that their batches repeat."""

import contextlib
import itertools
import mmap
import os
import signal
import struct
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import psutil

from support.grid import Grid, Word
from support.waiting import SECONDS_MAX

SOURCE = Path(__file__).with_name("lockstep.c")
CLOCKS = [time.CLOCK_REALTIME, time.CLOCK_MONOTONIC]
# The parts of the file that the servers share: the clocks, and whether callgrind counts.
CLOCK_LAYOUT, SWITCH_LAYOUT = struct.Struct("2q"), struct.Struct("q")
POLL_SECONDS = 0.0005
# Each pass moves a message by at least one hop.
PASSES_MAX = 100


def may_forbid_preemption() -> bool:
    return subprocess.run(["chrt", "--fifo", "1", "true"], capture_output=True).returncode == 0


class Lockstep:
    def __init__(self, grid: Grid, prefixes: dict[str, list[Word]]) -> None:
        """Prepares a grid that has not started. `prefixes` has the programs under which servers run."""
        library, file = grid.folder / "lockstep.so", grid.folder / "lockstep"
        options = ["-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-fno-builtin"]
        subprocess.run(["cc", *options, "-o", library, SOURCE, "-ldl"], check=True)
        file.write_bytes(bytes(CLOCK_LAYOUT.size + SWITCH_LAYOUT.size))
        with file.open("r+b") as opened:
            self._shared = mmap.mmap(opened.fileno(), 0)
        self._grid = grid
        for name, command in grid.commands.items():
            variables: dict[str, object] = {
                "LD_PRELOAD": library,
                "LOCKSTEP_FILE": file,
                "LOCKSTEP_PROGRAM": grid.afdg,
            }
            # The defaults for two cores, on any machine.
            variables["TOKIO_WORKER_THREADS"] = 3 if name in grid.nodes else 2
            words = [f"{variable}={value}" for variable, value in variables.items()]
            command[:0] = ["env", *words, *prefixes.get(name, [])]
        # The ids of each server's process and its workers, in the order in which the servers run.
        self._processes: dict[str, list[int]] = {}

    def begin(self, order: list[str]) -> None:
        """Stops all servers and their clocks. From now on, they run in this order."""
        # The second policy still preempts at the end of a time slice.
        policy, priority = (os.SCHED_FIFO, 1) if may_forbid_preemption() else (os.SCHED_BATCH, 0)
        core = {min(os.sched_getaffinity(0))}
        for name in order:
            server = psutil.Process(self._grid.running[name].pid)
            self._processes[name] = [one.pid for one in [server, *server.children(recursive=True)]]
            self._stop(name)
            # On one core and without preemption, a thread runs until it waits. New threads inherit both.
            for thread in self._threads(name):
                os.sched_setaffinity(int(thread.name), core)
                os.sched_setscheduler(int(thread.name), policy, os.sched_param(priority))
        CLOCK_LAYOUT.pack_into(self._shared, 0, *map(time.clock_gettime_ns, CLOCKS))

    def close(self) -> None:
        """Kills the servers with their workers, because a stopped worker can't notice its node's end."""
        for process in itertools.chain(*self._processes.values()):
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)

    def advance(self, milliseconds: int) -> None:
        times = CLOCK_LAYOUT.unpack_from(self._shared)
        CLOCK_LAYOUT.pack_into(self._shared, 0, *(ns + milliseconds * 1_000_000 for ns in times))

    def run_until(self, is_done: Callable[[], bool]) -> None:
        """Lets all servers run in turn, again and again, until the condition holds."""
        for _ in range(PASSES_MAX):
            for name in self._processes:
                self._run(name)
                if is_done():
                    return
        raise TimeoutError(f"the servers have not finished in {PASSES_MAX} passes")

    def set_counting(self, should_count: bool) -> None:
        """When the counting ends, each callgrind writes a profile."""
        SWITCH_LAYOUT.pack_into(self._shared, CLOCK_LAYOUT.size, should_count)
        self.run_pass()

    def run_pass(self) -> None:
        for name in self._processes:
            self._run(name)

    def _run(self, name: str) -> None:
        """Lets a server run until all its threads wait."""
        for process in self._processes[name]:
            os.kill(process, signal.SIGCONT)
        self._wait_for(name, "S")
        self._stop(name)

    def _stop(self, name: str) -> None:
        for process in self._processes[name]:
            os.kill(process, signal.SIGSTOP)
        self._wait_for(name, "T")

    def _wait_for(self, name: str, state: str) -> None:
        """The threads can't be read at one moment, so they must be found unchanged a second time."""
        give_up, before = time.monotonic() + SECONDS_MAX, None
        while (now := self._states(name)) != before or any(one != state for one, _ in now):
            assert self._grid.running[name].poll() is None, f"{name} has exited"
            if time.monotonic() > give_up:
                raise TimeoutError(f"the threads of {name} have not reached the state {state}: {now}")
            before = now
            time.sleep(POLL_SECONDS)

    def _states(self, name: str) -> list[tuple[str, str]]:
        """Returns the state of each thread, and a text that changes whenever the thread runs."""
        states = []
        for thread in self._threads(name):
            try:
                state = (thread / "stat").read_text().rpartition(") ")[2][0]
                states.append((state, (thread / "schedstat").read_text()))
            except (FileNotFoundError, ProcessLookupError):
                continue
        return states

    def _threads(self, name: str) -> list[Path]:
        return [one for process in self._processes[name] for one in Path(f"/proc/{process}/task").iterdir()]
