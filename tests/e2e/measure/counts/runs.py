"""Runs loads, and returns the counts of one operation by load, role and name."""

import contextlib
import itertools
import random
import shutil
import statistics
import sys
import tempfile
from pathlib import Path
from unittest import mock

import psutil

from measure.counts import callgrind
from measure.counts.bursts import Bursts
from measure.counts.loads import COUNTERS, LOADS, create_grid, first_updates, servers_by_role
from measure.counts.lockstep import Lockstep
from support.grid import NODES

# Heartbeats and other regular work repeat within this time, so each run has the same amount of them.
RUN_MS = 1_000
# The part of a run with calls. In the rest, the followers learn the last commit, and apply its entries.
BURSTS_MS = 750
SETTLING_PASSES = 2
WARM_UP_BURSTS = 5
# Without lockstep, batches vary, so a stable mean needs this many times as many bursts.
FREE_RUN_REPEATS = 10
SWITCHES = "context switches"

Results = dict[str, dict[str, dict[str, float]]]


def count_in_lockstep(afdg: Path, counter_type: str, names: list[str], keep: Path | None) -> Results:
    # In memory, a sync returns at once. Otherwise, its duration would decide the size of the next batch.
    with mock.patch.object(tempfile, "tempdir", "/dev/shm"):
        grid = create_grid(afdg, counter_type)
    counted = {name: callgrind.command(grid.folder / f"{name}.profile") for name in ["extension", *NODES]}
    lockstep, results = Lockstep(grid, counted), Results()
    with grid, contextlib.closing(lockstep), contextlib.closing(Bursts(grid.listen["extension"])) as client:

        def run_burst(path: str, requests: list[bytes], milliseconds: int) -> None:
            client.send(path, requests)
            lockstep.advance(milliseconds)
            lockstep.run_until(client.is_answered)

        roles = servers_by_role(grid)
        lockstep.begin([*itertools.chain(*roles.values()), "catalog"])
        for requests in first_updates():
            run_burst(f"/{counter_type}/Add", requests, RUN_MS * len(requests) // COUNTERS)
        for number, name in enumerate(names, 1):
            print(f"counting {name}", file=sys.stderr)
            load, numbers, results[name] = LOADS[name], random.Random(1), {}
            burst_ms = BURSTS_MS // load.bursts
            for is_counted, bursts in [(False, WARM_UP_BURSTS), (True, load.bursts)]:
                lockstep.set_counting(is_counted)
                for _ in range(bursts):
                    run_burst(load.path, load.next_burst(numbers), burst_ms)
                lockstep.advance(RUN_MS - load.bursts * burst_ms)
                for _ in range(SETTLING_PASSES):
                    lockstep.run_pass()
            lockstep.set_counting(False)
            for role, servers in roles.items():
                profiles = [grid.folder / f"{server}.profile.{number}" for server in servers]
                totals = [callgrind.read(profile.read_text()) for profile in profiles]
                means = {count: statistics.mean(one[count] for one in totals) for count in callgrind.COUNTS}
                results[name][role] = {
                    count: round(mean / load.operations, 2) for count, mean in means.items()
                }
                if keep:
                    shutil.copy(profiles[0], keep / f"{name}.{role}.callgrind")
    return results


def count_switches(afdg: Path, counter_type: str, names: list[str]) -> Results:
    """The servers run freely and sync to a real disk, because the kernel's decisions are what is counted."""
    results = Results()
    with (
        create_grid(afdg, counter_type) as grid,
        contextlib.closing(Bursts(grid.listen["extension"])) as client,
    ):

        def switches_of(servers: list[str]) -> float:
            threads = [
                one.id for server in servers for one in psutil.Process(grid.running[server].pid).threads()
            ]
            return sum(sum(psutil.Process(thread).num_ctx_switches()) for thread in threads) / len(servers)

        roles = servers_by_role(grid)
        for requests in first_updates():
            client.call(f"/{counter_type}/Add", requests)
        for name in names:
            load, numbers = LOADS[name], random.Random(1)
            before = {role: switches_of(servers) for role, servers in roles.items()}
            for _ in range(load.bursts * FREE_RUN_REPEATS):
                client.call(load.path, load.next_burst(numbers))
            operations = load.operations * FREE_RUN_REPEATS
            results[name] = {
                role: {SWITCHES: round((switches_of(servers) - before[role]) / operations, 2)}
                for role, servers in roles.items()
            }
    return results
