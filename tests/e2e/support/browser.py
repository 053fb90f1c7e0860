"""Chromium, for the console and the pages of examples."""

import contextlib
import re
import shutil
from collections.abc import Iterator

from playwright.sync_api import Browser, Locator, expect, sync_playwright

from support import tools
from support.waiting import SECONDS_MAX


@contextlib.contextmanager
def running() -> Iterator[Browser]:
    tools.chromium()
    expect.set_options(timeout=SECONDS_MAX * 1000)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu"])


def shows(locator: Locator, *texts: str | re.Pattern[str]) -> None:
    for text in texts:
        expect(locator).to_contain_text(text)
