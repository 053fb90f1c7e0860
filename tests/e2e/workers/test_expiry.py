"""Agents expire: in three languages, under faults."""

import time
from pathlib import Path

import pytest

from support.grid import REASON
from support.waiting import SECONDS_MAX
from workers.client import in_parallel
from workers.flows import LANGUAGES
from workers.grid import wait_until_ready
from workers.writers import Writers

EXPIRY_SECONDS = 3
WAIT_SECONDS = 12

SECOND_VERSION = """

@afdg.agent("python.v1.Session", version=2, expire_after=3, release_while_waiting=True)
class ShorterSession(Session): ...
"""


class Session:
    def __init__(self, writers: Writers, language: str, key: str) -> None:
        self.name, self._writers = f"{language}.v1.Session/{key}", writers
        self._changed = 0.0

    def add(self, text: str, wait_ms: int = 0) -> None:
        self._changed = time.monotonic()
        self._writers.client.call_with_retries(self.name, "Add", text=text, wait_ms=wait_ms)

    def get(self) -> str:
        notes = str(self._writers.client.call_with_retries(self.name, "Get").value)
        assert notes or time.monotonic() - self._changed >= EXPIRY_SECONDS, f"{self.name} has expired early"
        return notes

    def until_expired(self) -> None:
        self._writers.grid.wait(f"{self.name} has expired", lambda: not self.get())


def test_only_unchanged_agents_expire(writers: Writers) -> None:
    def check(language: str) -> None:
        waiting, busy = Session(writers, language, "waiting"), Session(writers, language, "busy")
        began, result = (
            time.monotonic(),
            writers.pool.submit(waiting.add, "kept", wait_ms=WAIT_SECONDS * 1_000),
        )
        # Reads don't keep an agent, and it can begin again.
        for text in ["first", "second"]:
            idle = Session(writers, language, "idle")
            idle.add(text)
            while notes := idle.get():
                assert notes == text
                busy.add("x")
                assert busy.get()
                time.sleep(0.5)
        waiting.until_expired()
        assert time.monotonic() - began >= WAIT_SECONDS
        result.result(SECONDS_MAX)
        busy.until_expired()
        assert writers.grid.lines("agent", "list", "--type", f"{language}.v1.Session") == []

    in_parallel(check, LANGUAGES)


def test_agents_expire_after_a_failover_and_not_while_they_are_paused(writers: Writers) -> None:
    sessions = [Session(writers, language, str(key)) for language in LANGUAGES for key in range(10)]
    paused = Session(writers, "python", "paused")
    paused.add("kept")
    writers.grid.output("agent", "pause", paused.name, REASON)
    in_parallel(lambda session: session.add("x"), sessions)
    writers.kill_leader()
    in_parallel(Session.until_expired, sessions)
    assert "kept" in writers.grid.output("agent", "inspect", paused.name)
    writers.grid.output("agent", "resume", paused.name, REASON)
    paused.until_expired()


@pytest.mark.release
def test_a_shorter_time_waits_until_all_replicas_have_its_version(afdg: Path, scratch: Path) -> None:
    writers = Writers(afdg, scratch / "project")
    writers.project.edit("writers.py", {"expire_after=3,": "expire_after=3_600,"})
    writers.project.write_proto()
    with writers.running():
        grid, session, leader = writers.grid, Session(writers, "python", "a"), writers.leader()
        session.add("kept")
        with (writers.project.folder / "writers.py").open("a") as program:
            program.write(SECOND_VERSION)
        writers.project.write_proto()
        checked = grid.output("type", "check", "python.v1.Session", *writers.project.flags)
        assert "not changed for 3s will be deleted; until now, they were kept for 1h" in " ".join(
            checked.split()
        )
        grid.kill(leader)
        grid.start(leader)
        wait_until_ready(grid, leader)
        grid.wait("the updated node leads", lambda: writers.leader() == leader)
        time.sleep(2 * EXPIRY_SECONDS)
        assert session.get() == "kept"
        writers.roll()
        session.until_expired()
