"""The provider has to charge each booking once, and the page has to show each change of the seats once."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser

from support import tools
from web.tickets import bookings, failures
from web.tickets.customer import Customer
from web.tickets.grid import check_nothing_is_left, create_grid
from web.tickets.servers import Provider, serve_page


def test_bookings_survive_a_failover(afdg: Path, chromium: Browser) -> None:
    # With one region, the only failover affects both the show and the booking.
    with visiting(afdg, chromium, regions=1) as customer:
        print(bookings.check(customer))


@pytest.mark.release
def test_bookings_survive_a_lost_extension_and_an_abort_at_each_step(afdg: Path, chromium: Browser) -> None:
    debug = afdg.parents[1] / "debug/afdg"
    if not debug.is_file():
        pytest.fail(f"{debug} is missing: only it has fail points, so run `cargo build`", pytrace=False)
    with visiting(debug, chromium, regions=3) as customer:
        print(bookings.check(customer))
        print(failures.check_lost_extension(customer))
        print(failures.check_fail_points(customer))


@contextlib.contextmanager
def visiting(afdg: Path, chromium: Browser, regions: int) -> Iterator[Customer]:
    """Runs a grid, the page and a mock provider. No message may be left at the end."""
    tools.INSTALLER.debian_program("curl", "curl")
    provider = Provider()
    with (
        provider.serve() as provider_url,
        serve_page() as page_url,
        create_grid(afdg, regions, page_url, provider_url) as grid,
    ):
        grid.wait_for_newest_format()
        customer = Customer(chromium.new_context().new_page(), page_url, grid, provider)
        try:
            yield customer
        except Exception:
            print("the page:", customer.page.inner_text("body"), sep="\n")
            raise
        check_nothing_is_left(grid)
