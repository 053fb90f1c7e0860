"""A local grid that hosts examples/tickets, with an HTTP port and a console."""

import json
from pathlib import Path
from typing import Any

from support.grid import SERVERS, LocalGrid, wait_until

SHOW = "tickets.v1.Show/hamlet"
BOOKING = "tickets.v1.Booking"
# The page never uses it.
OTHER_EXTENSION = "extension-2"


class TicketsGrid(LocalGrid):
    def __init__(self, afdg: Path, regions: int, page_url: str, provider_url: str) -> None:
        servers = [*SERVERS, OTHER_EXTENSION]
        super().__init__(afdg, tls=False, servers=servers, regions=regions, http=True, origins=[page_url])
        self.url = f"http://{self.http['extension']}"
        with (self.folder / "extension.toml").open("a") as file:
            file.write(f'console_listen = "{self.spare_address}"\n')
        self.nodes = [name for name in self.commands if name.startswith("node")]
        variables = [f"TICKETS_PROVIDER_URL={provider_url}/charges", f"TICKETS_GRID_URL={self.url}"]
        for node in self.nodes:
            self.commands[node] = ["env", *variables, *self.commands[node], "--example=tickets"]

    def set_fail_points(self, node: str, points: list[str]) -> None:
        """Takes effect at the node's next start."""
        env, *rest = (word for word in self.commands[node] if not str(word).startswith("AFDG_FAIL_POINTS="))
        self.commands[node] = [env, f"AFDG_FAIL_POINTS={','.join(points)}", *rest]

    def answer(self, *arguments: str) -> str:
        """Repeats a command until it succeeds, for example after a failover, and returns its output."""
        done = None

        def succeeds() -> bool:
            nonlocal done
            done = self.execute(*arguments)
            return done.returncode == 0

        try:
            wait_until(f"{arguments} succeeds", succeeds)
        except TimeoutError as error:
            error.add_note(done.stderr)
            raise
        return done.stdout

    def lines(self, *arguments: str) -> list[Any]:
        return [json.loads(line) for line in self.answer(*arguments, "-ojson").splitlines()]

    def leader(self, agent: str) -> str:
        return json.loads(self.answer("agent", "describe", agent, "-ojson"))["leader_name"]

    def changes(self) -> list[tuple[int, str]]:
        """Returns the show's stored list, without using a stream."""
        exported = self.answer("agent", "export", "--type", SHOW.partition("/")[0])
        return [(seat["number"], seat["state"]) for seat in json.loads(exported)["entities"]["changes"]]

    def check_nothing_is_left(self) -> None:
        wait_until("all messages have ended", lambda: not self.lines("message", "list"))
        for kind in ["dead-letter", "stuck-turn", "schedule"]:
            assert not (left := self.lines(kind, "list")), left
        for server in self.commands:
            assert "panicked" not in self.log(server), f"{server} has panicked"
