"""The tickets example: its page in a browser, a webhook, and failovers."""

import pytest

from support import tools


@pytest.fixture
def browser_and_curl():
    tools.chromium()
    tools.INSTALLER.debian_program("curl", "curl")


def test_short_form(check, afdg, browser_and_curl):
    check("check_tickets.py", "--afdg", afdg)


@pytest.mark.release
def test_full_form(check, afdg, browser_and_curl):
    debug = afdg.parents[1] / "debug/afdg"
    if not debug.is_file():
        pytest.fail(f"{debug} is missing: only it has fail points, so run `cargo build`", pytrace=False)
    check("check_tickets.py", "--afdg", debug, "--full")
