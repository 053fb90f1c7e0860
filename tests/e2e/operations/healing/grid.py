"""Data of a known size, and questions about the regions."""

import hashlib
import json
import shutil
from typing import Any

from support.grid import REASON, Grid

TYPE = "shop.v1.Customer"
AGENT_BYTES = 50_000


def add_agents(grid: Grid, numbers: range) -> None:
    file = grid.folder / "agents.jsonl"
    file.write_text("".join(json.dumps(exported(number)) + "\n" for number in numbers))
    grid.repeat("agent", "import", file, "--replace", REASON)


def check_agents(grid: Grid, numbers: range) -> None:
    found = grid.repeat("agent", "export", "--type", TYPE).splitlines()
    agents = {one["agent"]: one for one in map(json.loads, found)}
    assert agents == {one["agent"]: one for one in map(exported, numbers)}


def exported(number: int) -> dict[str, Any]:
    texts = (
        hashlib.shake_128(f"{number} {item}".encode()).hexdigest(AGENT_BYTES // 100) for item in range(50)
    )
    purchases = [{"date": text, "amount_cents": number + 1} for text in texts]
    return {"agent": f"{TYPE}/c{number}", "entities": {"purchases": purchases}}


def region(grid: Grid, number: int) -> Any:
    return grid.answer("region", "describe", str(number))


def set_cluster(grid: Grid, *settings: str) -> None:
    grid.repeat("cluster", "set", *settings, REASON)


def replace_disk(grid: Grid, name: str) -> None:
    grid.kill(name)
    shutil.rmtree(grid.folder / name)
    grid.start(name)


def audit(grid: Grid) -> str:
    return " ".join(grid.repeat("audit", "list", "-ojson").split())
