"""A customer who uses the page, and the changes that the page has to show."""

import shlex
import subprocess
import urllib.parse

from playwright.sync_api import Locator, Page, expect

from support.browser import shows
from support.grid import Grid
from support.waiting import SECONDS_MAX, wait_until
from web.grid import url_of
from web.tickets.grid import stored_changes
from web.tickets.servers import Provider

# The longest time that the page accepts. No check waits for it.
NEVER_SECONDS = 3_600
# curl prints the status 000 if it gets no response.
TRANSIENT_STATUSES = {"000", "429", "503", "504"}


class Customer:
    """Operates the page only by the roles and names that a person sees."""

    def __init__(self, page: Page, page_url: str, grid: Grid, provider: Provider) -> None:
        self.page, self.grid, self.provider = page, grid, provider
        self.connection = page.get_by_role("status", name="Connection")
        self._booking = page.get_by_role("region", name="Your last booking")
        self._defects: list[Exception] = []
        self._changes: list[tuple[int, str]] = []
        self._key, self._seat = "", 0
        page.set_default_timeout(SECONDS_MAX * 1000)
        page.on("pageerror", lambda error: self._defects.append(error))
        page.goto(f"{page_url}/?{urllib.parse.urlencode({'grid': url_of(grid)})}")
        expect(self.connection).to_have_text("Live")

    def book(
        self, key: str, hold_seconds: int = NEVER_SECONDS, reminder_seconds: int = NEVER_SECONDS
    ) -> None:
        """Books the first seat that is not sold."""
        self._key, self._seat = key, 1 + sum(state == "sold" for _, state in self._changes)
        self.page.get_by_label("Seconds to pay").fill(str(hold_seconds))
        self.page.get_by_label("Seconds until the reminder").fill(str(reminder_seconds))
        self._choose(key, f"Seat {self._seat}, free")
        self._expect_change("held")

    def book_a_sold_seat(self, key: str) -> None:
        self._choose(key, "Seat 1, sold")
        shows(self._booking.get_by_role("alert"), "seat 1 is taken")

    def wait_until_asked_to_pay(self) -> None:
        self._expect_status("waiting")

    def wait_for_reminder(self) -> None:
        shows(self._booking.get_by_role("status"), "A reminder was sent")

    def pay(self) -> None:
        """Runs the command that the page shows, after a webhook of the wrong shape."""
        self.wait_until_asked_to_pay()
        program, url, option, body = shlex.split(self._booking.get_by_role("code").inner_text())
        assert (program, url, option) == ("curl", self.provider.last_webhook(), "-d")
        assert call_webhook(url, '{"paid": true}') == "400"
        assert call_webhook(url, body) == "200"
        self.wait_until_paid()

    def wait_until_paid(self) -> None:
        self._expect_status("paid")
        self._expect_change("sold")

    def cancel(self) -> None:
        self.wait_until_asked_to_pay()
        self._booking.get_by_role("button", name="Cancel the booking").click()
        self.wait_for_unpaid_end("cancelled")

    def wait_for_unpaid_end(self, state: str) -> None:
        """Also checks that the provider learns that a payment is too late."""
        self._expect_status(state)
        self._expect_change("free")
        assert call_webhook(self.provider.last_webhook(), '{"id": "late"}') == "404"

    def check_changes(self) -> int:
        """Checks that the page and the show have exactly the expected changes, and returns their number."""
        assert stored_changes(self.grid) == self._changes
        self._check_page()
        return len(self._changes)

    def _choose(self, key: str, seat: str) -> None:
        self.page.get_by_label("Booking key").fill(key)
        self.page.get_by_role("button", name=seat, exact=True).click()

    def _expect_status(self, state: str) -> None:
        shows(self._booking.get_by_role("status"), f"Booking {self._key}, seat {self._seat}: {state}.")

    def _expect_change(self, state: str) -> None:
        self._changes.append((self._seat, state))
        # A short hold may have ended already, so further changes may follow.
        expect(self._items().nth(len(self._changes) - 1)).to_be_attached()
        if state != "held":
            self._check_page()

    def _check_page(self) -> None:
        newest_first = [f"Seat {seat} is {state}" for seat, state in reversed(self._changes)]
        expect(self._items()).to_have_text(newest_first)
        assert not self._defects, self._defects
        bookings = sum(state == "held" for _, state in self._changes)
        assert self.provider.count_charges() == bookings, f"{self._key} was not charged once"

    def _items(self) -> Locator:
        return self.page.get_by_role("region", name="Changes").get_by_role("listitem")


def call_webhook(url: str, body: str) -> str:
    """Repeats the request like a provider, until it gets a final status."""
    options = ["--silent", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}"]
    status = ""

    def is_answered() -> bool:
        nonlocal status
        command = ["curl", url, "-d", body, *options]
        status = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX).stdout
        return status not in TRANSIENT_STATUSES

    wait_until("the webhook gets a final status", is_answered)
    return status
