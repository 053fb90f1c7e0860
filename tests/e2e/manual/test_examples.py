"""The commands and programs of the README, the tour and the pages for clients, against `afdg dev`.

Also checks that the page on HTTP quotes the tickets example correctly.
"""

import os
import re
import subprocess
import sys
from dataclasses import dataclass

import pytest

from support import manual, tools
from support.waiting import wait_until

TOUR = "docs/start/tour.md"
HTTP = "docs/clients/http.md"
# The commands that these tests skip: the step of .ci/steps.sh that runs each, and its command there.
RUN_BY_STEPS = {
    "cargo run -- demo": ("demo", "cargo run --locked -- demo"),
    "cargo test --workspace": ("test", "cargo test --workspace --locked"),
}
# Installations are replaced by the pinned versions of the same packages.
PIP_INSTALL = "python3 -m venv target/venv && target/venv/bin/pip install "
NPM_INSTALL = "npm install --no-save "
TIMER_SECONDS_MAX = 40


@dataclass(frozen=True)
class Claim:
    """What a command's comment says about its result."""

    output: str
    exit_code: int = 0
    # The command only reads, and the effect that it shows may need a moment.
    is_eventual: bool = False


def cents(amount):
    return Claim(rf'"cents": ?"{amount}"')


# Every comment of a command needs an entry.
CLAIMS = {
    "": Claim(""),
    **{str(amount): cents(amount) for amount in [300, 500, 600, 850, 900]},
    "still 500": cents(500),
    "still 600": cents(600),
    "refused: BALANCE_SHORT": Claim("BALANCE_SHORT", exit_code=1),
    # The tour's test checks both timers.
    "takes effect in 10 s": Claim(""),
    "2 left, 4 sold, 4 held for 10 s": Claim(r'"left": "2",\s+"held": "4",\s+"sold": "4"'),
    "shows the failing Withdraw": Claim(r"FAILING.*\nWithdraw .*BALANCE_SHORT", is_eventual=True),
    "none yet": Claim("none found"),
    "AWAITING_PAYMENT, then PAID": Claim(r'"AWAITING_PAYMENT".*\n.*"PAID"'),
    "ann has paid 3.00": Claim(r"\nann +1 +3\.00\n"),
    "no problems": Claim(r"health +no problems", is_eventual=True),
    "three regions": Claim(r"\AREGION .*\n( +\d +ready .*\n){3}\Z"),
    "includes bob": Claim("bank.v1.Account/bob"),
    "its data": Claim(r"balance\n +0: 9[05]0"),
    "its last messages": Claim(r"Withdraw \(send\)", is_eventual=True),
    "the busiest regions and agents": Claim(r"(?s)BUSIEST REGIONS.*BUSIEST AGENTS"),
    "250, and afdg-message-id": Claim(r'(?s)afdg-message-id: [0-9a-f-]{36}.*"cents": "250"'),
    "{}": Claim(r"\A\{\s*\}\n\Z"),
    "carol has 300": Claim(r'carol.*"cents": ?"300"'),
    "250 twice, then BALANCE_SHORT": Claim(r"(?m)^250\n250\nbank.v1.Account BALANCE_SHORT$"),
    "messageId": Claim(r'"messageId":"[0-9a-f-]{36}"'),
    "expired": Claim(r'"state":"expired"'),
    "one status, then the end": Claim(r'data: \{"state":"expired".*\s+event: end\n'),
}


@pytest.fixture
def grpcurl(monkeypatch):
    """Puts `grpcurl` on PATH."""
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{tools.grpcurl().parent}")


@pytest.fixture
def terminal(afdg, scratch, grpcurl):
    return manual.Terminal(afdg, scratch)


def follow(terminal, page):
    commands = manual.commands(page)
    assert commands, f"{page} has no commands"
    for command in commands:
        if command.text in RUN_BY_STEPS:
            check_step(*RUN_BY_STEPS[command.text])
        elif command.text.startswith("sdk/start "):
            # authors/test_start.py runs the commands of this page.
            assert command in manual.commands("docs/start/install.md")
        elif command.text.startswith(manual.START_GRID):
            terminal.start_grid(*command.text.removeprefix(manual.START_GRID).split())
        elif command.text.startswith(PIP_INSTALL):
            link_python_packages(terminal, command.text.removeprefix(PIP_INSTALL).split())
        elif command.text.startswith(NPM_INSTALL):
            link_node_packages(terminal, command.text.removeprefix(NPM_INSTALL).split())
        else:
            assert "cargo" not in command.text, f"add to RUN_BY_STEPS: {command.text}"
            assert command.comment in CLAIMS, f"add to CLAIMS: {command.comment}"
            check_claim(terminal, command.text, CLAIMS[command.comment])


def check_step(step, command):
    steps = (tools.ROOT / ".ci/steps.sh").read_text()
    [body] = re.findall(rf"^step_{step}\(\) \{{\n(.*?)^\}}", steps, re.DOTALL | re.MULTILINE)
    assert command in body


def link_python_packages(terminal, packages):
    requirements = (tools.ROOT / "tests/e2e/requirements.txt").read_text()
    assert set(packages) <= set(re.findall(r"^(\S+)==", requirements, re.MULTILINE))
    (terminal.folder / "target/venv").symlink_to(sys.prefix)


def link_node_packages(terminal, packages):
    pinned = [f"{name}@{version}" for name, version in tools.NODE_GRPC_VERSIONS.items()]
    for package, pin in zip(packages, pinned, strict=True):
        assert pin.startswith((f"{package}@", f"{package}."))
    (terminal.folder / "node_modules").symlink_to(tools.node_grpc())


def check_claim(terminal, command, claim):
    def holds():
        exit_code, output = terminal.run(command)
        return exit_code == claim.exit_code and re.search(claim.output, output)

    if claim.is_eventual:
        wait_until(f"{command}: {claim}", holds, TIMER_SECONDS_MAX)
    else:
        assert holds(), f"{command}: expected {claim}"


def test_the_readme(terminal):
    follow(terminal, "README.md")


@pytest.mark.parametrize(("language", "file"), [("python", "account.py"), ("ts", "account.ts")])
def test_the_readmes_agent_in_other_languages(terminal, python_sdk, node_sdk, language, file):
    [code] = manual.blocks("README.md", language)
    project = terminal.folder / "project"
    project.mkdir()
    (project / file).write_text(code)
    (project / "node_modules").symlink_to(node_sdk)
    (project / ".venv").symlink_to(python_sdk.parents[1])
    terminal.start_grid(str(project / file))
    terminal.run('export PATH="$PWD/target/debug:$PATH"')
    calls = [command for command in manual.commands("README.md") if command.text.startswith("afdg call")]
    assert len(calls) == 2
    for call in calls:
        check_claim(terminal, call.text, CLAIMS[call.comment])


def test_the_tour(terminal):
    follow(terminal, TOUR)
    delayed = Claim(cents(950).output, is_eventual=True)
    check_claim(terminal, "afdg call bank.v1.Account/bob GetBalance", delayed)
    released = Claim(r'"left": "4",\s+"held": "0",\s+"sold": "6"', is_eventual=True)
    check_claim(terminal, "afdg call order.v1.Product/pen GetStock", released)


def test_the_pages_for_clients(terminal):
    terminal.start_grid()
    terminal.run('export PATH="$PWD/target/debug:$PATH"')
    follow(terminal, "docs/clients/calling.md")
    for name, language, file in [("python", "python", "deposit.py"), ("node", "js", "deposit.mjs")]:
        page = f"docs/clients/{name}.md"
        [program] = manual.blocks(page, language)
        terminal.save(file, program)
        follow(terminal, page)


def test_the_page_for_http(terminal):
    follow(terminal, HTTP)
    fetch, events = manual.blocks(HTTP, "js")
    terminal.save("fetch.mjs", fetch)
    check_claim(terminal, "node fetch.mjs", Claim("cents: '600'"))
    check_quotes([events], "page/main.js")


def check_quotes(blocks, *patterns):
    """Checks that these files of the tickets example contain each paragraph, apart from its white space."""
    files = [file for pattern in patterns for file in (tools.ROOT / "examples/tickets").glob(pattern)]
    sources = "".join(word for file in files for word in file.read_text().split())
    assert blocks
    for paragraph in "\n".join(blocks).split("\n\n"):
        assert "".join(paragraph.split()) in sources, f"the example lacks: {paragraph}"


def test_the_replaced_ports_are_the_defaults(afdg):
    text = subprocess.run([afdg, "dev", "--help"], capture_output=True, text=True, check=True).stdout
    for option, default, _ in manual.PORTS:
        assert re.search(rf"{option} <HOST:PORT>[^\[]*\[default:\s+{re.escape(default)}\b", text)
