"""Measures a worker's CPU time for one counter update, and its time to start: `python benchmark.py`."""

import os
import resource
import statistics
import sys
import time

import afdg
from fake_node import FakeNode, pack

UPDATES = 64_000
REPEATS = 5


@afdg.agent("counter.v1.Counter")
class Counter(afdg.Agent):
    count = afdg.Value(int, default=0)

    @afdg.method
    async def add(self, amount: int) -> int:
        amount += await self.count.get()
        self.count.set(amount)
        return amount


def cpu_seconds(frames, per_frame):
    """Returns the CPU time of a worker's whole life."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with FakeNode(os.path.abspath(__file__)) as node:
        assert node.receive()[0] == "hello"
        frame = [node.start(run, 0, {"amount": 1}, values=[pack(41)]) for run in range(per_frame)]
        for _ in range(frames):
            node.send(*frame)
            for _ in frame:
                assert node.receive()[3] == ["ok", b"\x81\xa5value\x2a"]
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main():
    began = time.monotonic()
    start = statistics.median(cpu_seconds(0, 0) for _ in range(REPEATS))
    print(f"Python {sys.version.split()[0]}")
    print(f"start: {start * 1e3:.0f} ms of CPU, {(time.monotonic() - began) / REPEATS * 1e3:.0f} ms in all")
    for per_frame, updates in ((32, UPDATES), (1, UPDATES // 8)):
        total = statistics.median(cpu_seconds(updates // per_frame, per_frame) for _ in range(REPEATS))
        print(f"{per_frame} per frame: {(total - start) / updates * 1e6:.1f} µs of CPU per update")


if __name__ == "__main__":
    main()
