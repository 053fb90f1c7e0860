#!/usr/bin/env python3
"""Uses the page of examples/tickets in Chromium, against a grid of separate processes and a mock provider.

The provider has to charge each booking once, and the page has to show each change of the seats once.
"""

import resource
import shutil
import sys
import time
from collections.abc import Callable

from playwright.sync_api import expect, sync_playwright

from support.grid import SECONDS_MAX, argument_parser
from tickets import bookings, failures
from tickets.customer import Customer
from tickets.grid import TicketsGrid
from tickets.servers import Provider, serve_page


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument(
        "--full",
        action="store_true",
        help="also kill the extension, and the leader at each durable step; needs a debug build",
    )
    arguments = parser.parse_args()
    chromium = shutil.which("chromium") or sys.exit("'chromium' is not on PATH: install it")
    expect.set_options(timeout=SECONDS_MAX * 1000)
    # Fail points abort the nodes.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    # With one region, the short form's only failover affects both the show and the booking.
    regions, provider = 3 if arguments.full else 1, Provider()
    with (
        provider.serve() as provider_url,
        serve_page() as page_url,
        TicketsGrid(arguments.afdg, regions, page_url, provider_url) as grid,
        sync_playwright() as playwright,
    ):
        grid.wait_for_newest_format()
        browser = playwright.chromium.launch(executable_path=chromium, args=["--disable-gpu"])
        customer = Customer(browser.new_context().new_page(), page_url, grid, provider)
        run_part("bookings", bookings.check, customer)
        if arguments.full:
            run_part("lost extension", failures.check_lost_extension, customer)
            run_part("fail points", failures.check_fail_points, customer)
        grid.check_nothing_is_left()


def run_part(name: str, check: Callable[[Customer], str], customer: Customer) -> None:
    began = time.monotonic()
    try:
        result = check(customer)
    except Exception:
        print("the page:", customer.page.inner_text("body"), sep="\n")
        raise
    print(f"tickets: {name}: {result}: {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
