"""Operates the web console."""

import json

from playwright.sync_api import expect

from support.waiting import SECONDS_MAX

CONDITIONS = "Conditions, such as order.total >= 100"
NEVER_MS = 2**62


class Console:
    """The page, which is operated only by the roles and names that a person sees."""

    def __init__(self, page, grid):
        self.page, self.grid, self.url = page, grid, f"https://{grid.console['extension']}/"
        self.defects = []
        page.set_default_timeout(SECONDS_MAX * 1000)
        page.on("pageerror", lambda error: self.defects.append(error))
        page.on("console", self.check_log)
        page.goto(self.url)

    def check_log(self, line):
        # The browser logs violations of the content security policy, but also each refused request.
        if line.type == "error" and "Failed to load resource" not in line.text:
            self.defects.append(line.text)

    def follow(self, *links):
        for name in links:
            link = self.page.get_by_role("link", name=name, exact=True).first
            link.click()
            expect(self.page.get_by_role("heading", level=1)).to_contain_text(name)

    def open_agent(self, agent):
        self.follow("Agents")
        self.fill({"Find an agent": agent})
        self.page.keyboard.press("Enter")
        expect(self.page.get_by_role("heading", level=1)).to_have_text(agent)

    def card(self, title):
        return self.page.get_by_role("region", name=title, exact=True)

    def row(self, title, text):
        return self.card(title).get_by_role("row").filter(has_text=text)

    def input(self, label):
        return self.page.get_by_label(label, exact=True)

    def fill(self, values):
        for label, value in values.items():
            self.input(label).fill(value)

    def press(self, *names, within=None):
        for name in names:
            (within or self.page).get_by_role("button", name=name, exact=True).click()

    def choose(self, label, option):
        self.page.get_by_role("combobox", name=label).select_option(option)

    def confirm(self, verb, reason):
        dialog = self.page.get_by_role("dialog")
        # Without a reason, nothing may happen.
        self.press(verb, within=dialog)
        self.fill({"Reason, for the audit log": reason})
        self.press(verb, within=dialog)
        expect(dialog).to_have_count(0)

    def sign_in(self, token):
        self.press("Sign in")
        self.fill({"Token": token})
        self.page.keyboard.press("Enter")

    def message(self, verb, agent, method, **request):
        """Calls or sends from outside the browser."""
        self.grid.output(verb, agent, method, json.dumps(request))
