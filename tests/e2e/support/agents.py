"""Imports and exports many agents."""

import concurrent.futures
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

from support.grid import REASON, Grid, json_lines
from support.waiting import timed

ACCOUNT = "bank.v1.Account"
# The first balance of every account. More than the clients can spend.
CENTS = 1_000_000
# Number of imports at the same time. Each has only one request in flight.
IMPORTS = 8
# Time limit for a change, an import or an export, with a million agents on a busy machine.
CHANGE_SECONDS_MAX = 1_200


def import_accounts(grid: Grid, agents: int) -> None:
    """Creates the accounts with the keys from 0."""

    def import_part(part: int) -> None:
        file = grid.folder / f"accounts-{part}.jsonl"
        with file.open("w") as lines:
            for key in range(part, agents, IMPORTS):
                lines.write(f'{{"agent":"{ACCOUNT}/{key}","entities":{{"balance":[{CENTS}]}}}}\n')
        _run_long(grid, "agent", "import", str(file), REASON, output=subprocess.DEVNULL)

    with timed(f"import of {agents:,} agents"), concurrent.futures.ThreadPoolExecutor(IMPORTS) as pool:
        list(pool.map(import_part, range(IMPORTS)))


def export_balances(grid: Grid) -> Iterator[tuple[int, int]]:
    """Yields the key and the balance of every account."""
    with (grid.folder / "export.jsonl").open("w+") as lines:
        _run_long(grid, "agent", "export", "--type", ACCOUNT, output=lines)
        lines.seek(0)
        for agent in map(json.loads, lines):
            yield int(agent["agent"].partition("/")[2]), agent["entities"]["balance"][0]


def last_items(grid: Grid, agent_type: str, entity: str, *options: str | Path) -> dict[str, Any]:
    """Returns the last item of an entity, by the agent's key."""
    agents = json_lines(grid.output("agent", "export", "--type", agent_type, *options))
    return {agent["agent"].partition("/")[2]: agent["entities"][entity][-1] for agent in agents}


def _run_long(grid: Grid, *arguments: str, output: IO[str] | int) -> None:
    subprocess.run(grid.command(*arguments), stdout=output, check=True, timeout=CHANGE_SECONDS_MAX)
