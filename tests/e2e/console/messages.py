"""The steps of test_console.py for messages, charts and lists of agents."""

import json
import re

from playwright.sync_api import expect

from console.page import CONDITIONS, NEVER_MS
from support.browser import shows
from support.waiting import wait_until

RELEASING = "checkout.v1.Releasing"
BOOKING = f"{RELEASING}/17"
MESSAGE_ID = re.compile(r"^[0-9a-f]{8}(-[0-9a-f]+){4}$")
UNFINISHED = "Unfinished messages"
CHARTS = "Rate, errors and latency"


def buy(console, agent):
    console.message("send", agent, "Buy", order=agent, timeout_ms=600_000)


def open_message(console, row):
    row.get_by_role("link", name=MESSAGE_ID).click()
    expect(console.page.get_by_role("heading", level=1)).to_have_text(MESSAGE_ID)


def open_unfinished(console, agent, state):
    console.open_agent(agent)
    open_message(console, console.row(UNFINISHED, state))
    shows(console.card("Message"), state)


def where_is_a_booking_stuck_and_since_when(console):
    buy(console, BOOKING)
    console.follow("Overview")
    console.card(UNFINISHED).get_by_role("link", name=re.compile(r"^[1-9]\d*\+? waiting$")).click()
    row = console.row(UNFINISHED, BOOKING)
    shows(row, "Buy", "waiting", "promise", re.compile(r"\d\s\w+\sago"))
    open_message(console, row)
    shows(console.card("Request"), f'"order": "{BOOKING}"')
    shows(console.row("Timeline", "charge"), "action", "OK")
    shows(console.row("Timeline", "in progress").last, "wait", "so far")
    open_message(console, console.row("Timeline", re.compile("^call")).first)
    shows(console.card("Message"), "succeeded", f"counter.v1.Counter/{BOOKING}")


def a_waiting_agent_is_not_idle(console):
    console.open_agent(BOOKING)
    shows(console.card("Now"), "waiting", "1\u00a0suspended handler")
    shows(console.row("Recent messages", "Buy"), "suspended")


def a_promise_is_completed_with_json(console):
    markup = "<img src=x onerror=alert(1)>"
    open_unfinished(console, BOOKING, "waiting")
    console.press("Complete")
    dialog = console.page.get_by_role("dialog")
    for text in ["{", json.dumps(markup)]:
        dialog.get_by_role("textbox").fill(text)
        console.press("Complete", within=dialog)
    shows(console.card("Message"), "succeeded")
    shows(console.card("Response"), markup)
    expect(console.card("Timeline")).not_to_contain_text("in progress")
    expect(console.page.locator("main img")).to_have_count(0)


def what_has_happened_to_a_booking(console):
    console.open_agent(BOOKING)
    open_message(console, console.row("Finished workflows", "succeeded"))
    shows(console.row("Timeline", "completion"), "from", "accepted")
    console.follow("Messages")
    console.choose("State", "succeeded")
    console.press("Filter")
    shows(console.row("Finished workflows", BOOKING), "Buy")
    expect(console.card(UNFINISHED)).to_have_count(0)
    console.fill({"Ended on": "2020-02-02"})
    console.press("Filter")
    shows(console.card("Finished workflows"), "No finished workflow")


def a_promise_is_rejected(console):
    agent = "checkout.v1.Holding/rejected"
    buy(console, agent)
    open_unfinished(console, agent, "waiting")
    console.press("Reject")
    console.fill({"Reason, for the handler": "no funds"})
    console.page.keyboard.press("Enter")
    shows(console.card("Timeline"), "PROMISE_REJECTED", "no funds")


def a_waiting_message_is_cancelled_and_dropped(console):
    agent = f"{RELEASING}/cancelled"
    buy(console, agent)
    open_unfinished(console, agent, "waiting")
    console.press("Cancel message")
    console.confirm("Cancel message", "the guest has left")
    shows(console.card("Message"), "dead")
    console.follow("Dead letters")
    open_message(console, console.row("Dead letters", agent))
    console.press("Drop")
    console.confirm("Drop", "nobody needs it")
    console.follow("Audit log")
    shows(console.card("Latest changes"), "the guest has left", "nobody needs it")


def a_dead_letter_is_retried_from_its_page(console):
    agent = "relay.v1.Relay/retried"
    console.message("send", agent, "Keep", refused_until_ms=NEVER_MS)
    console.follow("Dead letters")
    open_message(console, console.row("Dead letters", agent))
    shows(console.card("Message"), "dead", "NOT_NOW")
    console.press("Retry")
    console.confirm("Retry", "one more time")
    shows(console.page.locator("#toast"), "Retried 1")


def messages_are_found_by_key_and_by_id(console):
    agent = "counter.v1.Counter/found"
    console.grid.output("call", agent, "Add", '{"delta": 42}', "--idempotency-key", "order 17")
    console.follow("Messages")
    console.fill({"Receiver": agent, "Idempotency key": "order 17", "Caller, if not you": "cert:admin"})
    console.press("Find by key")
    shows(console.card("Message"), "succeeded")
    found = console.card("Message").get_by_text(MESSAGE_ID).inner_text()
    for text, wanted in [(found, "succeeded"), ("00000000-0000-8000-8000-000000000000", "Not found")]:
        console.follow("Messages")
        console.fill({"Message id": text})
        console.press("Find by id")
        shows(console.card("Message"), wanted)


def the_filter_of_messages_is_in_the_url(console):
    for key in ["kept", "hidden"]:
        buy(console, f"{RELEASING}/{key}")
    console.follow("Messages")
    shows(console.card(UNFINISHED), "/kept", "/hidden")
    console.choose("Agent type", RELEASING)
    console.choose("State", "waiting")
    console.fill({"Agent, or a key of this type": "kept"})
    console.press("Filter")
    console.page.reload()
    expect(console.row(UNFINISHED, "Buy")).to_have_count(1)
    console.choose("State", "delayed")
    console.press("Filter")
    shows(console.card(UNFINISHED), "No unfinished message matches")


def charts_show_the_rate_and_the_latency(console):
    def call_and_count():
        console.grid.run("call", "counter.v1.Counter/charted", "Add", '{"delta": 1}')
        return console.card(CHARTS).get_by_role("img", name="over time").count() == 3

    console.follow("Agents", "counter.v1.Counter")
    wait_until("the charts are drawn", call_and_count)
    shows(console.card(CHARTS), re.compile(r"Median: latest .*, peak [\d.,]+\s[µm]?s"))
    console.follow("Agents", "mirror.v1.Mirror")
    shows(console.card(CHARTS), "No messages were counted")
    shows(console.card("Log lines"), "No lines")


def agents_are_filtered_and_sorted(console):
    for key, cents in [("sorted-10", 5), ("sorted-9", 700), ("sorted-100", 60)]:
        console.message("call", f"bank.v1.Account/{key}", "Deposit", cents=cents)
    console.follow("Agents", "bank.v1.Account")
    links = console.card("Matching agents").get_by_role("link")
    for conditions, order, keys in [
        ("", "Key, ascending", [9, 10, 100]),
        ("balance > 0", "Value, descending", [9, 100, 10]),
        ("balance > 0 and balance < 100", "Value, ascending", [10, 100]),
        ("balance = 700", "Size, largest first", [9]),
    ]:
        console.fill({"Key contains": "SORTED-", CONDITIONS: conditions})
        console.choose("Sort by", order)
        console.press("Filter")
        expect(links).to_have_text([re.compile(f"sorted-{key}$") for key in keys])
    shows(console.row("Matching agents", "sorted-9"), re.compile(r"700\d+\sB"))


def forms_preselect_only_a_read_only_method(console):
    method = console.page.get_by_role("combobox", name="Method")
    console.open_agent("bank.v1.Account/unchanged")
    expect(method).to_have_value("GetBalance")
    console.open_agent("mirror.v1.Mirror/unchanged")
    expect(method).to_have_value("")
    expect(console.page.get_by_role("button", name="Call", exact=True)).to_be_disabled()


def a_failing_card_leaves_the_others(console):
    error = {"reason": "UNKNOWN_METHOD", "message": "the service has no such method", "is_final": True}
    pattern = "**/afdg.admin.v1.Messages/*"
    console.page.route(pattern, lambda route: route.fulfill(status=400, json=error))
    console.open_agent(BOOKING)
    shows(console.card(UNFINISHED), "Not available: the service has no such method")
    shows(console.card("Entities"), "notes")
    console.page.unroute(pattern)


# Later steps build on the state that earlier ones leave.
STEPS = [
    where_is_a_booking_stuck_and_since_when,
    a_waiting_agent_is_not_idle,
    a_promise_is_completed_with_json,
    what_has_happened_to_a_booking,
    a_promise_is_rejected,
    a_waiting_message_is_cancelled_and_dropped,
    a_dead_letter_is_retried_from_its_page,
    messages_are_found_by_key_and_by_id,
    the_filter_of_messages_is_in_the_url,
    charts_show_the_rate_and_the_latency,
    agents_are_filtered_and_sorted,
    forms_preselect_only_a_read_only_method,
    a_failing_card_leaves_the_others,
]
