"""One region is lost for good. The others are listed, exported, and restored into a new cluster."""

import json
import subprocess
from pathlib import Path

import pytest

from operations.repairs.grid import (
    COUNTER,
    COUNTERS,
    add_to_counters,
    counts,
    create_grid,
    lose,
    publish,
    read,
)
from support.grid import REASON, Grid

TOPIC = "orders"
LOST = 2
# Partition 1 is in region 2.
PARTITION = 1
WITHOUT = f"--without-region={LOST}"
GROUPS = [f"group-{number}" for number in range(6)]


def agents_in(export: str) -> set[str]:
    return {json.loads(line)["agent"] for line in export.splitlines()}


def offline(afdg: Path, *arguments: str) -> str:
    return subprocess.run([afdg, *arguments], check=True, capture_output=True, text=True).stdout


def lose_region(grid: Grid, backups: str) -> set[str]:
    """Adds to the counters before and after a backup, loses the region, and returns the other counters."""
    grid.repeat("topic", "create", TOPIC, REASON)
    add_to_counters(grid)
    grid.output("backup", "create", backups)
    add_to_counters(grid)
    publish(grid, TOPIC, 0, "kept")
    publish(grid, TOPIC, PARTITION, "lost", "lost")
    for group in GROUPS:
        assert len(read(grid, TOPIC, f"--group={group}")) == 3
    places = {counter: grid.json("agent", "describe", counter) for counter in COUNTERS}
    lose(grid, *{place["leader_name"] for place in places.values() if place["region"] == LOST})
    return {counter for counter, place in places.items() if place["region"] != LOST}


def check_listings(grid: Grid, survivors: set[str]) -> list[str]:
    """Returns the surviving groups."""
    silent = f"the result is incomplete: region {LOST} did not respond"
    assert set(grid.fails("agent", "list", saying=silent).split()) == survivors
    grid.fails("schedule", "list", saying=silent)
    grid.fails("dead-letter", "list", saying=silent)
    grid.fails("message", "list", saying=silent)
    lost = min(set(COUNTERS) - survivors)
    grid.fails("message", "list", "--agent", lost, saying=f"silent_region = {LOST}")
    grid.fails("region", "recover", "--all", "--dry-run", saying=f"--without-region {LOST}")
    assert agents_in(grid.output("agent", "export", "--type", COUNTER, WITHOUT)) == survivors
    groups = grid.fails("group", "list", "-ojson", saying=silent)
    return [json.loads(line)["name"] for line in groups.splitlines()]


@pytest.mark.release
def test_the_regions_that_survive_a_lost_one_are_saved(afdg: Path) -> None:
    with create_grid(afdg, replicas=1) as grid:
        backups = str(grid.folder / "backups")
        survivors = lose_region(grid, backups)
        groups = check_listings(grid, survivors)
        assert groups and 0 < len(survivors) < len(COUNTERS)

        grid.fails("backup", "create", backups, "--without-region=9", saying="there is no region 9")
        grid.fails("backup", "create", backups, "--without-region=1,2,3", saying="no region")
        created = grid.json("backup", "create", backups, WITHOUT)
        assert created["id"].endswith("-partial") and created["missing_regions"] == [LOST], created
        assert f"intact, but lacks region {LOST}" in offline(afdg, "backup", "verify", backups)
        offline(afdg, "backup", "prune", backups, "--keep=1")
        whole, _ = json.loads(offline(afdg, "backup", "list", backups, "-ojson"))
        export = ["agent", "export", "--type", COUNTER, "--location", backups]
        assert agents_in(grid.fails(*export, saying="the export is incomplete")) == survivors
        older = grid.folder / "older.jsonl"
        older.write_text(grid.output(*export, "--backup", whole["id"], f"--only-region={LOST}"))
        slots = ",".join(created["missing_slots"])
        assert grid.output(*export, "--backup", whole["id"], f"--only-slots={slots}") == older.read_text()
        grid.fails(*export, "--only-slots=9-1", saying="expected a range of slots")
        grid.kill(*grid.running)

        with create_grid(afdg) as new:
            new.fails("restore", backups, REASON, saying="the backup is partial")
            new.output("restore", backups, "--allow-partial", REASON)
            new.output("agent", "import", str(older), REASON)
            assert counts(new) == {counter: 2 if counter in survivors else 1 for counter in COUNTERS}
            assert read(new, TOPIC) == ["kept"]
            publish(new, TOPIC, PARTITION, "a", "b", "c")
            assert read(new, TOPIC, f"--group={groups[0]}") == ["a", "b", "c"]
