"""The web console."""

import pytest

from support import tools


@pytest.fixture
def chromium():
    tools.chromium()


def test_the_console_works_in_a_browser(check, afdg, chromium):
    check("check_console.py", "--afdg", afdg)
