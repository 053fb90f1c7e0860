"""Transactions whose participants expire, are deleted, have an index, or write too much."""

import json

import pytest

from workers.apps import App, create_grid
from workers.grid import check_nothing_is_left, count_held_agents

SHELF, COOLER, STOCKER = (f"store.v1.{name}" for name in ["Shelf", "Cooler", "Stocker"])
# Above the expiry of coolers and its delay, and below the time limit of an attempt.
BUSY_MS = 7_000
# Eight such labels are within the limit of a transaction, and nine are not.
LABEL_BYTES = 1_000_000

pytestmark = pytest.mark.long


class Store:
    def __init__(self, app):
        self.grid, self.client = app.grid, app.client()

    def boxes(self, kind, keys):
        return [self.client.call(f"{kind}/{key}", "Get").value for key in keys]

    def found(self, kind, condition):
        agents = self.grid.lines("agent", "list", "--type", kind, "--where", condition)
        return sorted(one["agent"].partition("/")[2] for one in agents)


@pytest.fixture
def store(afdg, scratch):
    grid = create_grid(afdg)
    app = App(grid, scratch / "store", "shelves.py")
    with grid:
        app.deploy()
        grid.lines("index", "list", until=lambda all_: [one["state"] for one in all_] == 2 * ["ready"])
        yield Store(app)
        check_nothing_is_left(grid)
        grid.wait("no agent is held", lambda: count_held_agents(grid) == 0)


def keys_of(name, count=10):
    """So many agents are practically never all in one region."""
    return sorted(f"{name}-{number}" for number in range(count))


def test_an_expiry_that_is_due_while_its_agent_is_held_spares_committed_changes(store):
    def cool(keys, **fields):
        return list(store.client.call(f"{STOCKER}/ann", "Cool", coolers=keys, **fields).value)

    kept, lost = keys_of("kept"), keys_of("lost")
    cool(kept)
    boxes = cool(kept, busy_ms=BUSY_MS)
    assert store.boxes(COOLER, kept) == boxes == 10 * [2]
    assert store.found(COOLER, "boxes = 2") == kept

    cool(lost)
    refusal = store.client.failure(f"{STOCKER}/ann", "Cool", coolers=lost, busy_ms=BUSY_MS, refuse=True)
    assert (refusal.reason, store.found(COOLER, "boxes = 2")) == ("WARM", [])
    store.grid.lines("agent", "list", "--type", COOLER, until=lambda coolers: not coolers)
    assert store.found(COOLER, "boxes > 0") == []


def test_deletions_of_held_agents_follow_their_transactions(store):
    grid, shelves = store.grid, keys_of("deleted")
    store.client.call(f"{STOCKER}/ann", "Fill", shelves=shelves)
    request = json.dumps({"shelves": shelves, "busy_ms": BUSY_MS})
    message = grid.json("send", f"{STOCKER}/ann", "Fill", request)["message_id"]
    grid.wait("the shelves are held", lambda: count_held_agents(grid) == len(shelves))
    for shelf in shelves[:5]:
        grid.spawn(shelf, grid.command("agent", "delete", f"{SHELF}/{shelf}", "--reason=test"))
    for shelf in shelves[:5]:
        grid.finish(shelf)
    assert grid.json("attach", f"{STOCKER}/ann", "Fill", message) == {"value": 10 * ["2"]}
    assert store.boxes(SHELF, shelves) == 5 * [0] + 5 * [2]
    assert store.found(SHELF, "boxes > 0") == shelves[5:]


def test_large_transactions_take_effect_whole_or_fail_with_their_limit(store):
    root, shelves = f"{STOCKER}/ann", keys_of("large", 9)
    error = store.client.failure(root, "Fill", shelves=shelves, label_bytes=LABEL_BYTES)
    assert (error.reason, store.boxes(SHELF, shelves)) == ("TURN_TOO_LARGE", 9 * [0]), error
    store.client.call(root, "Fill", shelves=shelves[:8], label_bytes=LABEL_BYTES)
    assert store.boxes(SHELF, shelves) == [*8 * [1], 0]
