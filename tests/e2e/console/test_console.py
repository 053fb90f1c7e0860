"""Uses the web console in Chromium, against a grid of separate processes with TLS.

Answers twelve questions of an administrator through the page, and kills a region node after the third one.
Then checks messages, forms, hostile data, live updates, failures and access rules.
A second grid has subscriptions.
"""

import contextlib
import hashlib
import http.client
import json
import re
import ssl
import time

from playwright.sync_api import expect

from console import messages
from console.page import CONDITIONS, NEVER_MS, Console
from support.browser import shows
from support.grid import Grid
from support.waiting import SECONDS_MAX, wait_until

ALICE = "bank.v1.Account/alice"
SPENDING = "retail.v1.Spending"
# JavaScript's numbers can't represent it.
LARGE = str(2**53 + 1)
TOO_MUCH = 2**63 - 1
TOKEN = "a-token-of-a-tenant"


def is_the_grid_healthy(console):
    shows(console.card("Health"), "Healthy", "3 of 3")


def how_much_disk_and_memory_has_each_node(console):
    shows(console.row("Region nodes", "node-2"), "live", re.compile(r"[MG]iB[\d.,]+\s.iB free of"))


def which_data_has_an_agent(console):
    console.follow("Agents", "bank.v1.Account")
    console.choose("Method", "Deposit")
    console.fill({"Agent key": "alice", "cents": LARGE})
    console.press("Call")
    shows(console.card("Call a method"), f'"cents": "{LARGE}"')
    console.follow("alice")
    shows(console.row("Entities", "balance"), LARGE)


def which_node_is_down_and_who_took_over(console):
    leader = console.card("Now").get_by_text(re.compile(r"^node-\d$"))
    killed = leader.inner_text()
    console.grid.kill(killed)
    expect(leader).to_have_text(re.compile(f"^(?!{killed})"))
    console.follow("Overview")
    shows(console.card("Health"), "Impaired", "1 region node not live")
    shows(console.row("Region nodes", killed), "last seen")
    expect(console.card("Regions").get_by_text(re.compile(f"^(?!{killed})node-. leads$"))).to_have_count(3)


def which_messages_did_an_agent_get(console):
    console.open_agent(ALICE)
    decoded = re.compile(r'Deposit.*OK{"cents": "9007199254\d+"}')
    call_until_listed(console, "Deposit", 2, console.row("Recent messages", decoded))
    refused = re.compile("Withdraw.*BALANCE_SHORT")
    call_until_listed(console, "Withdraw", TOO_MUCH, console.row("Recent messages", refused))


def what_has_failed_recently(console):
    console.choose("Method", "Withdraw")
    console.fill({"cents": str(TOO_MUCH)})
    console.press("Call")
    shows(console.card("Call a method"), "BALANCE_SHORT", "short_by_cents")
    console.follow("Activity")
    refused = re.compile(f"{ALICE}Withdraw.*BALANCE_SHORT")
    call_until_listed(console, "Withdraw", TOO_MUCH, console.row("Recent errors", refused))


def call_until_listed(console, method, cents, rows):
    """Repeats a call, because a region forgets its recent messages whenever its leader changes."""

    def call_and_count():
        console.grid.run("call", ALICE, method, json.dumps({"cents": cents}))
        return rows.count()

    wait_until(f"{method} is listed", call_and_count)


def which_schedules_are_set(console):
    console.message("call", "alarm.v1.Alarm/busy", "Set", name="tick", period_ms=1000, count=5, missed="once")
    console.message(
        "call",
        "alarm.v1.Alarm/far",
        "Set",
        name="year",
        cron="0 9 1 1 *",
        zone="Asia/Tokyo",
        count=30,
        mark=77,
        missed="once",
    )
    console.follow("Schedules")
    console.fill({"Name starts with": "year"})
    console.press("Filter")
    rows = console.row("Schedules", "year-")
    expect(rows).to_have_count(25)
    console.press("Next")
    expect(rows).to_have_count(5)
    shows(rows.first, "0 9 1 1 *", "Asia/Tokyo", '"mark": "77"')
    console.press("Cancel", within=rows.first)
    console.confirm("Cancel schedule", "one too many")
    expect(rows).to_have_count(4)


def which_agent_is_the_busiest(console):
    console.follow("Activity")
    shows(console.card("Busiest agents").get_by_role("row").nth(1), "alarm.v1.Alarm/busy")


def who_waits_for_whom(console):
    slow = {"way": "WAY_CALL", "to": "slow", "takes_ms": 55_000}
    console.message(
        "send",
        "relay.v1.Relay/front",
        "Keep",
        errands=[{"way": "WAY_CALL", "to": "middle", "errands": [slow]}],
    )
    console.message("send", "relay.v1.Relay/front", "Keep")
    console.follow("Waits")
    shows(
        console.row("Who waits for whom", "/front"), "/middle Keep for", "which waits for relay.v1.Relay/slow"
    )
    console.follow("relay.v1.Relay/front")
    shows(console.card("Now"), "calling", "Current turn", "/middle", "Next in the queue")


def which_messages_are_dead_and_who_settled_them(console):
    # A cancelled send becomes a dead letter.
    console.grid.output("agent", "cancel", "relay.v1.Relay/front", "--waiting", "--reason", "a test")
    console.message("send", "relay.v1.Relay/never", "Keep", mark="hopeless", refused_until_ms=NEVER_MS)
    console.follow("Dead letters")
    shows(console.row("Dead letters", "/never"), '"mark": "hopeless"', "NOT_NOW", "5 attempts")
    for key, verb in [("/never", "Drop"), ("/front", "Retry")]:
        console.press(verb, within=console.row("Dead letters", key))
        console.confirm(verb, f"decided on {key}")
        expect(console.row("Dead letters", key)).to_have_count(0)
    console.follow("Audit log")
    shows(console.row("Latest changes", "decided on /never"), "console", "drop")
    shows(console.row("Latest changes", "decided on /front"), "console", "retr")


def which_records_has_a_topic(console):
    console.grid.output("topic", "create", "deposits", "--reason", "a test")
    console.follow("Topics", "deposits")
    shows(console.card("Latest records"), "No records")
    for cents in [5, int(LARGE) - 5]:
        console.message("call", "bank.v1.Account/saver", "DepositAndPublish", cents=cents)
    newest = console.card("Latest records").get_by_role("row").nth(1)
    shows(newest, "bank.v1.Account/saver", f'"balance_cents": "{LARGE}"')
    shows(console.card("Now"), re.compile(r"Records2Size[1-9]\d+\sBPartitions3"))


def how_far_behind_is_a_consumer_group(console):
    console.grid.output("group", "seek", "billing", "deposits", "--to", "beginning", "--reason", "a test")
    expect(console.row("Consumer groups", "billing").get_by_role("cell").last).to_have_text("2")
    console.follow("billing")
    expect(console.row("Positions", "deposits")).to_have_count(3)
    console.message("call", "bank.v1.Account/saver", "DepositAndPublish", cents=1)
    console.grid.output("group", "pause", "billing", "--reason", "a test")
    shows(console.card("Now"), "paused", "Lag3")


def which_agents_have_a_value(console):
    console.follow("Agents", "bank.v1.Account")
    shows(console.card("Indexes"), "no indexes")
    console.fill({CONDITIONS: f"balance > {LARGE}"})
    console.page.keyboard.press("Enter")
    shows(console.card("Matching agents"), "bank.v1.Account/saver", "Scanned without an index")
    console.grid.output("index", "create", "bank.v1.Account", "balance")
    console.page.reload()
    shows(console.row("Indexes", "balance"), "ready")
    shows(console.card("Matching agents"), "bank.v1.Account/saver", "Answered by an index")
    console.follow("Subscriptions")
    shows(console.card("Subscriptions"), "No agent type subscribes")


def records_can_have_any_content(console):
    markup = "<img src=x onerror=alert(1)>"
    console.grid.output("topic", "create", "odd", "--partitions", "1", "--reason", "a test")
    for value in [markup, "\x01\x02", 5_000 * "[" + 5_000 * "]"]:
        console.grid.output("topic", "publish", "odd", value)
    console.follow("Topics", "odd")
    shows(console.card("Latest records"), markup, "01 02", "[[[")
    # Large records must not hide the newest one.
    for letter in "abcd":
        console.grid.output("topic", "publish", "odd", 102_400 * letter)
    shows(console.card("Latest records"), re.compile(r"ddd…100\sKiB"))


def promises_are_shown_until_they_are_completed(console):
    for agent in ["checkout.v1.Holding/shop", "checkout.v1.Releasing/shop"]:
        console.message("send", agent, "Buy", order="o", timeout_ms=600_000)
        console.open_agent(agent)
        shows(console.card("Now"), "Open promise")
        promise = re.search(r'"(p1_[\w-]+)"', console.card("Now").inner_text())[1]
        console.grid.output("complete", promise, '"approved"')
        shows(console.card("Entities"), "approved")
        expect(console.card("Now")).not_to_contain_text("Open promise")


def long_lists_have_pages(console):
    agent, file = "checkout.v1.Releasing/many", console.grid.folder / "many.jsonl"
    entities = {f"e/{number}": [number] for number in range(1_050)}
    entities["list"] = list(range(5_000, 5_030))
    file.write_text(json.dumps({"agent": agent, "entities": entities}) + "\n")
    console.grid.output("agent", "import", str(file), "--reason", "a long list")
    console.open_agent(agent)
    card = console.card("Entities")
    for page in range(1, 11):
        expect(card.get_by_text(f"Page {page}", exact=True)).to_be_visible()
        console.press("Next", within=card)
    shows(card, "Page 11", "e/1049")
    expect(card.get_by_role("button", name="Next")).to_be_disabled()
    console.fill({"Entity key starts with": "li"})
    console.press("Filter")
    shows(card, "The first 20")
    card.get_by_role("link", name="Show all").click()
    items = console.card("Items of list")
    console.press("Next", within=items)
    shows(items, "Page 2", "5029")


def forms_have_every_kind_of_field(console):
    console.open_agent("mirror.v1.Mirror/m")
    console.choose("Method", "Reflect")
    console.fill({"large": str(2**64)})
    console.press("Call")
    expect(console.input("large")).to_be_focused()
    console.press("Add words", "Add words", "Remove words.1", "Add scores")
    console.choose("colour", "COLOUR_RED")
    console.choose("choice", "text")
    console.choose("choice", "number")
    console.press(
        *(f"Set {name}" for name in ["maybe", "at", "takes", "anything", "wrapped", "inner", "inner.inner"])
    )
    console.input("flag").check()
    texts = {"large": str(2**64 - 1), "blob": "/+8=", "at": "2030-01-02T03:04:05Z", "takes": "90s"}
    console.fill(texts | {"ratio": "0.1234567890123456", "words.2": '"{, \\', "anything": '{"a": [null]}'})
    console.fill({"scores.1.key": "__proto__", "scores.1.value": f"-{LARGE}", "inner.inner.large": "7"})
    console.press("Call")
    reply = console.card("Call a method").locator("pre")
    got = json.loads(reply.inner_text())
    assert got.pop("inner")["inner"]["large"] == "7", got
    wanted = texts | {"mirror": "m", "ratio": 0.1234567890123456, "flag": True, "colour": "COLOUR_RED"}
    wanted |= {"words": ['"{, \\'], "scores": {"__proto__": f"-{LARGE}"}, "anything": {"a": [None]}}
    assert got == wanted | {"maybe": 0, "number": 0, "wrapped": False}, got
    console.press("Edit as JSON")
    console.fill({"Request as JSON": f'{{"large": {LARGE}}}'})
    console.press("Call")
    shows(reply, f'"large": "{LARGE}"')


def keys_and_data_are_only_text(console):
    key = "../日本/%2F?a=b&c#+ <img src=x onerror=alert(1)>"
    console.open_agent(f"relay.v1.Relay/{key}")
    console.choose("Method", "Keep")
    console.fill({"mark": key})
    console.press("Send without waiting")
    shows(console.card("Call a method"), "Accepted")
    console.follow("Agents", "relay.v1.Relay", key)
    console.page.reload()
    shows(console.row("Entities", "marks"), key)
    expect(console.page.locator("main img")).to_have_count(0)


def keys_cannot_reverse_the_text_around_them(console):
    console.message("call", "bank.v1.Account/a\u202egpj.exe", "Deposit", cents=1)
    console.follow("Agents", "bank.v1.Account", "a\\u202egpj.exe")
    assert "\u202e" not in console.page.locator("main").inner_text()


def keys_that_differ_in_spaces_look_different(console):
    for key in [" ", "a  b", "a b "]:
        console.message("call", f"bank.v1.Account/{key}", "Deposit", cents=1)
    for shown in ["␣", "a␣␣b", "a b␣"]:
        console.follow("Agents", "bank.v1.Account", shown)


def a_held_enter_key_makes_one_call(console):
    console.open_agent("counter.v1.Counter/held")
    console.choose("Method", "Add")
    console.fill({"delta": "1"})
    # Without `up`, each further `down` is an automatic repeat.
    for _ in range(3):
        console.page.keyboard.down("Enter")
        shows(console.card("Call a method"), '"value": "1"')
    console.page.keyboard.up("Enter")
    console.page.keyboard.press("Enter")
    shows(console.card("Call a method"), '"value": "2"')


def a_busy_group_leads_to_its_page(console):
    def pause_and_count():
        console.grid.run("group", "pause", "billing", "--reason", "a test")
        return link.count()

    console.follow("Activity")
    link = console.card("Busiest agents").get_by_role("link", name="consumer group billing")
    wait_until("the group is listed", pause_and_count)
    link.click()
    shows(console.card("Now"), "paused")


def updates_keep_input_focus_and_selection(console):
    agent = "counter.v1.Counter/live"
    console.open_agent(agent)
    console.choose("Method", "Add")
    console.fill({"delta": "12"})
    console.message("call", agent, "Add", delta=4000)
    shows(console.card("Entities"), "4000")
    expect(console.input("delta")).to_be_focused()
    console.card("Entities").get_by_text("4000").select_text()
    console.message("call", agent, "Add", delta=1)
    shows(console.card("Entities"), "Paused")
    assert console.page.evaluate("getSelection().toString()") == "4000"
    console.page.get_by_role("heading", level=1).click()
    link = console.card("Now").get_by_role("link")
    link.focus()
    shows(console.card("Entities"), "4001")
    expect(link).to_be_focused()
    expect(console.input("delta")).to_have_value("12")


def a_repeat_after_a_lost_reply_has_no_second_effect(console):
    def lose_reply(route):
        assert route.fetch().ok
        route.abort()

    console.open_agent("counter.v1.Counter/once")
    console.choose("Method", "Add")
    console.fill({"delta": "5"})
    console.page.route("**/Call", lose_reply, times=1)
    for text in ["NO_ANSWER", '"value": "5"', '"value": "10"']:
        console.press("Call")
        shows(console.card("Call a method"), text)


def other_sites_are_refused(console):
    other = console.page.context.new_page()
    assert other.goto(console.url.replace("127.0.0.1", "evil.localhost")).status == 403
    # Any page of another origin will do.
    other.route("**/evil", lambda route: route.fulfill(body="evil"))
    other.goto(f"http://{console.grid.health['extension']}/evil")
    body = json.dumps({"agent": ALICE, "method": "GetBalance"})
    target = f"{console.url}api/afdg.v1.Grid/Call"
    with other.expect_navigation() as navigation:
        other.set_content(f"""<form method=post enctype=text/plain action="{target}">
            <input name='{body[:-1]}, "idempotency_key": "' value='"}}'><button>Win</button></form>""")
        other.get_by_role("button").click()
    assert navigation.value.status == 403
    other.close()


def old_data_is_marked(console):
    console.open_agent(ALICE)
    entities = console.card("Entities")
    shows(entities, "balance")
    # Without a second node, no region has a quorum.
    for server in ["extension", next(name for name in console.grid.running if name.startswith("node"))]:
        console.grid.kill(server)
        shows(entities, "Not updated since", "balance")
        if server == "extension":
            console.grid.start(server)
            expect(entities).not_to_contain_text("Not updated")
    console.follow("Waits")
    shows(console.card("Who waits for whom"), "Incomplete: no answer from region")
    console.follow("Overview")
    console.grid.start(*(console.grid.commands.keys() - console.grid.running.keys()))
    shows(console.card("Health"), "Healthy")


def access_rules_apply(console):
    console.grid.output("rule", "add", "token:tenant", "call", ALICE, "--reason", "a test")
    console.grid.output("rule", "remove", "2", "--reason", "a test")
    shows(console.card("Region nodes"), "Not allowed: you are 'anonymous'")
    expect(console.card("Region nodes")).not_to_contain_text("node-1")
    wait_until(
        "the extension knows the rule", lambda: post(console, "types/bank.v1.Account/describe", TOKEN) == 200
    )
    assert post(console, "types/relay.v1.Relay/describe", TOKEN) == 403
    assert post(console, "api/afdg.admin.v1.Cluster/ListNodes") == 200
    # A stranger is refused before the request is read, so the wrong path goes unnoticed.
    assert post(console, "api/no/method", "wrong") == 403
    console.sign_in("wrong")
    shows(console.card("Health"), "the token is not valid")
    console.press("Sign out")
    console.sign_in(TOKEN)
    shows(console.page.get_by_role("banner"), "token:tenant")
    for agent, data, reply in [
        (ALICE, "balance", "OK"),
        ("bank.v1.Account/bob", "Not allowed", "ACCESS_DENIED"),
    ]:
        console.open_agent(agent)
        console.choose("Method", "GetBalance")
        console.press("Call")
        shows(console.card("Entities"), data)
        shows(console.card("Call a method"), reply)
    console.page.goto(f"{console.url}#topic?topic=deposits")
    shows(console.card("Latest records"), "Not allowed")


def how_far_behind_is_a_subscription(console):
    spending = f"{SPENDING} on sales"
    console.follow("Subscriptions")
    shows(console.row("Subscriptions", "retail.v1.Stock"), "waiting", "postgres.public.stock")
    shows(console.row("Subscriptions", spending), "running")
    console.follow(spending)
    expect(console.card("Partitions").get_by_role("row")).to_have_count(1 + 8)
    console.grid.output("subscription", "pause", SPENDING, "--reason", "a test")
    for customer, cents in [("ann", 5), ("bob", 70), ("ann", 900)]:
        purchase = json.dumps({"date": "2017-01-31", "cents": cents})
        console.grid.output("topic", "publish", "purchases", "--key", customer, purchase)
    shows(console.card("Now"), "paused", "Lag3not delivered", "OnSale")
    console.grid.output("subscription", "resume", SPENDING, "--reason", "a test")
    shows(console.card("Now"), "running", "Lag0not delivered", "Pending0waiting")


def a_declared_index_answers_a_search(console):
    console.follow(SPENDING)
    shows(console.row("Indexes", "total.cents"), "ready", "declared by the type")
    console.fill({CONDITIONS: "total.cents >= 100"})
    console.page.keyboard.press("Enter")
    shows(console.row("Matching agents", f"{SPENDING}/ann"), "905")
    shows(console.card("Matching agents"), "Answered by an index: 1 agent checked")


def an_undecodable_record_is_shown_as_text(console):
    markup = "<img src=x onerror=alert(1)>"
    console.grid.output("topic", "publish", "purchases", "--key=eve", "--partition=5", markup)
    console.follow("Dead letters")
    row = console.row("Dead letters", "retail.v1.Customer/eve")
    shows(row, "Undecodable record", markup, "purchases, partition 5, offset", "partition 5 of purchases")
    expect(console.page.locator("main img")).to_have_count(0)
    console.press("Drop", within=row)
    console.confirm("Drop", "not a purchase")
    expect(row).to_have_count(0)


def post(console, path, token=None):
    """Sends an empty request with the administrator's certificate, and returns the HTTP status."""
    context = ssl.create_default_context(cafile=console.grid.admin / "ca.crt")
    context.check_hostname = False
    context.load_cert_chain(console.grid.admin / "tls.crt", console.grid.admin / "tls.key")
    headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {token}"} if token else {})
    connection = http.client.HTTPSConnection(
        console.grid.console["extension"], context=context, timeout=SECONDS_MAX
    )
    with contextlib.closing(connection):
        connection.request("POST", f"/{path}", "{}", headers)
        return connection.getresponse().status


# Later steps build on the state that earlier ones leave.
STEPS = [
    is_the_grid_healthy,
    how_much_disk_and_memory_has_each_node,
    which_data_has_an_agent,
    which_node_is_down_and_who_took_over,
    which_messages_did_an_agent_get,
    what_has_failed_recently,
    which_schedules_are_set,
    which_agent_is_the_busiest,
    who_waits_for_whom,
    which_messages_are_dead_and_who_settled_them,
    which_records_has_a_topic,
    how_far_behind_is_a_consumer_group,
    which_agents_have_a_value,
    records_can_have_any_content,
    promises_are_shown_until_they_are_completed,
    *messages.STEPS,
    long_lists_have_pages,
    forms_have_every_kind_of_field,
    keys_and_data_are_only_text,
    keys_cannot_reverse_the_text_around_them,
    keys_that_differ_in_spaces_look_different,
    a_held_enter_key_makes_one_call,
    a_busy_group_leads_to_its_page,
    updates_keep_input_focus_and_selection,
    a_repeat_after_a_lost_reply_has_no_second_effect,
    other_sites_are_refused,
    old_data_is_marked,
    access_rules_apply,
]
RETAIL_STEPS = [
    how_far_behind_is_a_subscription,
    a_declared_index_answers_a_search,
    an_undecodable_record_is_shown_as_text,
]


def test_the_console_answers_an_administrators_questions(afdg, chromium):
    with open_console(
        afdg, chromium, ["env", "CONSOLE_TEST_NODE=1", afdg.with_name("afdg-stress")]
    ) as console:
        run_steps(console, STEPS)


def test_the_console_shows_subscriptions(afdg, chromium):
    with open_console(afdg, chromium, [afdg, "server", "region-node", "--example=retail"]) as console:
        run_steps(console, RETAIL_STEPS)


@contextlib.contextmanager
def open_console(afdg, chromium, node):
    """`node` is the command of a region node, without its configuration."""
    grid = Grid(afdg, console=True)
    for name in grid.nodes:
        grid.commands[name][:3] = node
    (grid.folder / "tokens").write_text(f"tenant {hashlib.sha256(TOKEN.encode()).hexdigest()}\n")
    with grid, chromium.new_context(ignore_https_errors=True) as context:
        grid.repeat("rule", "add", "anonymous", "admin", "--reason=the browser has no certificate")
        yield Console(context.new_page(), grid)


def run_steps(console, steps):
    for step in steps:
        began = time.monotonic()
        try:
            step(console)
            assert not console.defects
        except Exception:
            print("the page:", console.page.inner_text("body"), *console.defects, sep="\n")
            raise
        print(f"console: {step.__name__.replace('_', ' ')}: {time.monotonic() - began:.0f} s", flush=True)
