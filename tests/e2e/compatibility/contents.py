"""Fills a grid with every kind of stored data. `test_data.py` expects exactly this in the data of a release.

All names contain a label, so that the same kinds can be written twice.
"""

import json

from compatibility.grid import REASON, TIMEOUT, ask, connect_kafka, tell
from compatibility.programs import WRITTEN_S
from support.grid import Grid
from support.kafka_wire import batch

MINUTE_MS = 60_000
# Delayed sends, schedules and timeouts become due after this time.
DUE_MINUTES = 120
# The handler of the dead letter refuses until this time.
REFUSED_MINUTES = 20
# A list of many pages. Its first item is larger than a block of the row store.
MARKS = ["large " * 12_000, *(f"mark {number}" for number in range(100))]
RECORDS = ["first", "second", "third"]
# The operators' changes of defaults.
ROUTER_IDS_KEPT_S = 86_400


def set_up(grid: Grid) -> None:
    """Makes the changes that a grid needs only once."""
    grid.output("rule", "add", "cert:admin", "admin", REASON)
    grid.output("cluster", "set", f"router_ids_kept_s={ROUTER_IDS_KEPT_S}", REASON)


def write(grid: Grid, label: str) -> None:
    """Writes all kinds of data, and waits until only timers and operators can change them."""
    write_entities(grid, label)
    write_timers(grid, label)
    write_unfinished(grid, label)
    write_topic(grid, label)
    agents = f"bank.v1.Account/{label}*"
    grid.output("rule", "add", f"cert:{label}", "call", agents, "--method=GetBalance", f"--reason={label}")


def write_entities(grid: Grid, label: str) -> None:
    account, relay = f"bank.v1.Account/{label}", f"relay.v1.Relay/{label}-list"
    tell(grid, "call", account, "Deposit", "--idempotency-key=deposit", cents=500)
    refused = grid.execute("call", account, "Withdraw", '{"cents":600}', "--idempotency-key=short", TIMEOUT)
    assert "BALANCE_SHORT" in refused.stderr, refused
    tell(grid, "call", account, "Deposit", cents=200)
    tell(grid, "call", "bank.v1.Account/shared", "Deposit", cents=1)

    errands = [{"way": "WAY_SEND", "mark": mark} for mark in MARKS[1:]]
    tell(grid, "call", relay, "Keep", mark=MARKS[0], errands=errands)
    grid.wait("the list is complete", lambda: tell(grid, "call", relay, "Read")["marks"] == MARKS)


def write_timers(grid: Grid, label: str) -> None:
    due_ms = DUE_MINUTES * MINUTE_MS
    tell(grid, "send", f"bank.v1.Account/{label}-late", "Deposit", f"--delay={due_ms}ms", cents=30)
    errand = {"way": "WAY_SEND", "to": f"{label}-late", "mark": "late", "delay_ms": due_ms}
    tell(grid, "call", f"relay.v1.Relay/{label}-early", "Keep", errands=[errand])

    alarm = f"alarm.v1.Alarm/{label}"
    tell(grid, "call", alarm, "Set", name="period", period_ms=due_ms, mark=1)
    # 02:00 UTC in winter.
    tell(grid, "call", alarm, "Set", name="calendar", cron="0 3 * * *", zone="Europe/Berlin", mark=2)


def write_unfinished(grid: Grid, label: str) -> None:
    """Writes a dead letter, a stuck turn, and three handlers that wait for promises."""
    dead, until_ms = f"relay.v1.Relay/{label}-dead", WRITTEN_S * 1000 + REFUSED_MINUTES * MINUTE_MS
    tell(grid, "send", dead, "Keep", mark="revived", refused_until_ms=until_ms)

    # The turn calls another agent, and then sets more schedules than an agent may have.
    errands = [{"way": "WAY_CALL", "to": f"{label}-called", "mark": "called"}]
    errands += [{"way": "WAY_SCHEDULE", "mark": f"{n}", "delay_ms": "60000", "times": "1"} for n in range(65)]
    request = json.dumps({"errands": errands})
    stuck = grid.execute("call", f"relay.v1.Relay/{label}-stuck", "Keep", request, TIMEOUT)
    assert "TURN_STUCK" in stuck.stderr, stuck

    waits = {f"Releasing/{label}": 10_000, f"Releasing/{label}-late": DUE_MINUTES, f"Holding/{label}": 60}
    for name, minutes in waits.items():
        order = {"order": name, "timeout_ms": minutes * MINUTE_MS}
        tell(grid, "send", f"checkout.v1.{name}", "Buy", "--idempotency-key=buy", **order)

    def is_waiting(name: str) -> bool:
        # Before its wait, a handler calls the order's counter. A releasing wait also commits a send to it.
        counted = tell(grid, "call", f"counter.v1.Counter/{name}", "Get")["value"]
        return counted == ("2" if name.startswith("Releasing") else "1")

    grid.wait("the handlers wait", lambda: all(map(is_waiting, waits)))
    grid.wait("the send is a dead letter", lambda: ask(grid, "dead-letter", "list", "--agent", dead))


def write_topic(grid: Grid, label: str) -> None:
    """Writes a topic with two partitions, a group that has read two records, and a paused group."""
    grid.output("topic", "create", label, "--partitions=2", "--retain=3d", "--bytes-max=1GiB", REASON)
    grid.output("topic", "publish", label, "--partition=0", "--key=key", f"--header=of={label}", *RECORDS)
    for group in [label, f"{label}-paused"]:
        grid.output("topic", "read", label, "--partition=0", "--group", group, "--max=2")
    grid.output("group", "pause", f"{label}-paused", REASON)
    for sequence in range(2):
        assert produce(grid, label, sequence) == sequence


def write_format_20(grid: Grid, label: str) -> None:
    """Writes transactions, a named limit and a compacted topic."""
    payer = f"bank.v1.Account/{label}-payer"
    tell(grid, "call", payer, "Deposit", cents=100)
    for payee in payees(label):
        tell(grid, "call", payer, "TransferAtomically", f"--idempotency-key={payee}", to=payee, cents=1)
    grid.output("limit", "set", label, "--at-once=3", "--per-minute=70", REASON)
    grid.output("topic", "create", f"{label}-compacted", "--partitions=1", "--compact", REASON)
    for key, value in [("a", "old"), ("b", "only"), ("a", "new")]:
        grid.output("topic", "publish", f"{label}-compacted", f"--key={key}", value)


def payees(label: str) -> list[str]:
    """Returns accounts in both regions."""
    return [f"{label}-payee-{number}" for number in range(10)]


def produce(grid: Grid, topic: str, sequence: int) -> int:
    """Sends a batch of an idempotent Kafka producer to partition 1, and returns the batch's offset."""
    records = batch(b"produced %d" % sequence, producer_id=7, sequence=sequence)
    with connect_kafka(grid) as kafka:
        grid.wait(
            "the partition has a leader", lambda: kafka.produce(topic, records, index=1).error_code == 0
        )
        return int(kafka.produce(topic, records, index=1).base_offset)
