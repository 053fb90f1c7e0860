"""A program that the tests of rollouts edit, and whose handlers start processes."""

import subprocess
import sys

import afdg

HOLD = "import time; held = b'x' * ({mib} << 20); time.sleep(600)"


@afdg.agent("tally.v1.Tally")
class Tally(afdg.Agent):
    total = afdg.Value(int, default=0)

    @afdg.method
    async def add(self) -> int:
        total = await self.total.get() + 1
        self.total.set(total)
        return total

    @afdg.method
    async def start(self, mib: int, detached: bool) -> int:
        """Starts a process that holds memory, and returns its id."""
        command = [sys.executable, "-c", HOLD.format(mib=mib)]
        return subprocess.Popen(command, start_new_session=detached).pid

    @afdg.method
    async def abandon(self) -> None:
        """Leaves two orphans that end at once, one of them in a session of its own."""
        for detached in [False, True]:
            subprocess.run(["sh", "-c", "sleep 0.01 &"], check=True, start_new_session=detached)

    # The end.
