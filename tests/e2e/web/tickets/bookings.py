"""A paid, a refused, a cancelled and an expired booking, and an operator who looks for a waiting one."""

import re
import time
from typing import Any

from playwright.sync_api import expect

from support.browser import shows
from support.grid import Grid
from support.waiting import SECONDS_MAX, wait_until
from web.tickets.customer import Customer
from web.tickets.grid import BOOKING, leader_of

WAITING = f"{BOOKING}/17"
WAITS_FOR = "promise payment or cancelled"
# Allowance for the difference between the cluster's clock and this process's.
CLOCK_MS = 1_000


def check(customer: Customer) -> str:
    grid = customer.grid
    began_ms = time.time() * 1000
    customer.book("17")
    customer.wait_until_asked_to_pay()
    message = find_with_commands(grid)
    assert began_ms - CLOCK_MS <= message["since_ms"] <= time.time() * 1000 + CLOCK_MS, message

    leader = leader_of(grid, WAITING)
    grid.kill(leader)
    assert find_with_commands(grid) == message
    find_in_console(customer, message)
    customer.pay()

    customer.book_a_sold_seat("18")
    customer.book("19", reminder_seconds=1)
    customer.wait_for_reminder()
    customer.cancel()
    customer.book("20", hold_seconds=1)
    customer.wait_for_unpaid_end("expired")

    grid.start(leader)
    wait_until("the grid is healthy", lambda: grid.run("status"))
    return f"{customer.check_changes()} changes, with {leader} killed during a wait"


def find_with_commands(grid: Grid) -> Any:
    """Returns the waiting message. Its reminder is listed too."""
    messages = []

    def is_waiting() -> bool:
        # A new leader may run the handler before the message waits again.
        listed = grid.lines("message", "list", "--agent", WAITING)
        messages[:] = [message for message in listed if message["state"] == "waiting"]
        return bool(messages)

    wait_until("the booking is listed as waiting", is_waiting)
    [message] = messages
    assert (message["method"], message["waits_for"]) == ("Book", WAITS_FOR), message

    described = grid.answer("message", "describe", message["message_id"])
    assert described | message == described, described
    steps = [event for event in described["events"] if event["kind"] in {"call", "action", "wait"}]
    ended = [(step["name"], step["ended_ms"] is not None) for step in steps]
    assert ended == [("Hold", True), ("charge", True), ("payment, cancelled", False)], steps
    assert steps[-1]["started_ms"] == message["since_ms"], steps
    assert [promise["label"] for promise in described["promises"]] == ["payment"], described
    return message


def find_in_console(customer: Customer, message: Any) -> None:
    """Gets from the first page to the message's timeline in two clicks."""
    with customer.page.context.new_page() as page:
        page.set_default_timeout(SECONDS_MAX * 1000)
        page.goto(f"http://{customer.grid.console['extension']}/")
        unfinished = page.get_by_role("region", name="Unfinished messages", exact=True)
        unfinished.get_by_role("link", name="1 waiting", exact=True).click()
        row = unfinished.get_by_role("row").filter(has_text=WAITING)
        shows(row, WAITS_FOR, re.compile(r"\d\s\w+\sago"))
        row.get_by_role("link", name=message["message_id"]).click()
        expect(page.get_by_role("heading", level=1)).to_have_text(message["message_id"])
        timeline = page.get_by_role("region", name="Timeline", exact=True)
        shows(timeline.get_by_role("row").filter(has_text="in progress").last, "payment, cancelled", "so far")
