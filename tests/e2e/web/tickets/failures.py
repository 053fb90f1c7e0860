"""Bookings whose leader aborts before and after each durable step, and a lost extension.

All nodes have all fail points, each for the key of one booking. So no leadership has to be moved.
"""

import collections
import concurrent.futures
import contextlib
import re
import signal
import threading
from collections.abc import Callable, Iterator

from playwright.sync_api import expect

from support.browser import shows
from support.grid import Grid
from support.waiting import wait_until
from web.tickets.customer import Customer, call_webhook
from web.tickets.grid import BOOKING, OTHER_EXTENSION, SHOW, set_fail_points


def paid(customer: Customer, key: str) -> None:
    customer.book(key)
    customer.pay()


def cancelled(customer: Customer, key: str) -> None:
    customer.book(key)
    customer.cancel()


def reminded(customer: Customer, key: str) -> None:
    customer.book(key, reminder_seconds=1)
    customer.wait_for_reminder()
    customer.cancel()


def expired(customer: Customer, key: str) -> None:
    customer.book(key, hold_seconds=1)
    customer.wait_for_unpaid_end("expired")


Story = Callable[[Customer, str], None]

# The steps of region-node/src/fail_points/mod.rs. The later stories list only those in which they differ.
BOOKING_STEPS: dict[Story, str] = {
    paid: "accept record-turn call action record-step suspend complete recorded-turn deliver settle-sends",
    cancelled: "complete turn record-step recorded-turn",
    reminded: "fire-schedule inbox-turn",
    expired: "record-step recorded-turn",
}
# The first bookings reach them.
SHOW_STEPS = "turn accept inbox-turn"
# A booking records several steps. Nodes keep this fail point, so that a leader aborts after each of them.
# That also covers the moments before the later ones, at which the log is the same.
REPEATED = "after-record-step"
# A leader misses a fail point after a step if it loses its leadership during the step.
ATTEMPTS_MAX = 3
# A booking's last steps follow the show's last change.
LAST_STEP_SECONDS_MAX = 15
POLL_SECONDS = 0.05


def points_of(steps: str) -> list[str]:
    return [f"{moment}-{step}" for step in steps.split() for moment in ["before", "after"]]


CASES = [(story, point) for story, steps in BOOKING_STEPS.items() for point in points_of(steps)]
SHOW_POINTS = [f"{point}:{SHOW}" for point in points_of(SHOW_STEPS)]


def attempts_of(story: Story, point: str) -> dict[str, str]:
    """Returns the fail point of each booking, by its key."""
    keys = [f"{story.__name__}-{point}-{attempt}" for attempt in range(ATTEMPTS_MAX)]
    return {key: f"{point}:{BOOKING}/{key}" for key in keys}


def check_fail_points(customer: Customer) -> str:
    points = [armed for case in CASES for armed in attempts_of(*case).values()]
    with aborting_nodes(customer.grid, [*points, *SHOW_POINTS]) as aborts:
        for story, point in CASES:
            for key, armed in attempts_of(story, point).items():
                print(f"tickets: {key}", flush=True)
                story(customer, key)
                with contextlib.suppress(TimeoutError):
                    wait_until(armed, lambda armed=armed: aborts[armed], LAST_STEP_SECONDS_MAX, POLL_SECONDS)
                    break
            else:
                raise AssertionError(f"no leader has reached {point} of a {story.__name__} booking")
    assert all(aborts[point] for point in SHOW_POINTS), aborts
    # Otherwise, nothing would depend on the idempotency key.
    repeated = customer.provider.count_requests() - customer.provider.count_charges()
    assert repeated > 0
    return f"{aborts.total()} aborts, {repeated} repeated requests, {customer.check_changes()} changes"


@contextlib.contextmanager
def aborting_nodes(grid: Grid, points: list[str]) -> Iterator[collections.Counter[str]]:
    """Restarts each node that aborts, without the fail point that it has reached. Yields their counts."""
    armed = {node: list(points) for node in grid.nodes}
    aborts: collections.Counter[str] = collections.Counter()
    stop = threading.Event()

    def restart(node: str) -> None:
        grid.kill(node)
        set_fail_points(grid, node, armed[node])
        grid.start(node)

    def supervise() -> None:
        while not stop.wait(POLL_SECONDS):
            for node in [node for node in grid.nodes if grid.running[node].poll() is not None]:
                point, agent = reached_point(grid, node)
                if point != REPEATED:
                    armed[node].remove(f"{point}:{agent}")
                restart(node)
                aborts[f"{point}:{agent}"] += 1

    grid.may_exit.update(grid.nodes)
    for node in grid.nodes:
        restart(node)
    wait_until("the grid is healthy", lambda: grid.run("status"))
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        supervisor = pool.submit(supervise)
        try:
            yield aborts
        finally:
            stop.set()
            supervisor.result()


def reached_point(grid: Grid, node: str) -> tuple[str, str]:
    code, log = grid.running[node].returncode, grid.log(node)
    assert code == -signal.SIGABRT, f"{node} has exited with {code}: {log[-1_000:]}"
    # Other threads may have logged after this line.
    *_, last = re.findall(r"the process ends here point=(\S+) agent=(\S+)", log)
    return last


def check_lost_extension(customer: Customer) -> str:
    """A booking is paid through the other extension while the page has no connection."""
    grid = customer.grid
    customer.book("unwatched")
    customer.wait_until_asked_to_pay()
    grid.kill("extension")
    shows(customer.connection, "No connection")
    webhook = customer.provider.last_webhook().replace(grid.http["extension"], grid.http[OTHER_EXTENSION])
    assert call_webhook(webhook, '{"id": "unwatched"}') == "200"
    grid.start("extension")
    customer.wait_until_paid()
    expect(customer.connection).to_have_text("Live")
    return f"{customer.check_changes()} changes"
