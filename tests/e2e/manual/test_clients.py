"""The programs and commands of the pages for Go, Java and MCP, with stock libraries."""

import json
import os
import shlex
import subprocess
from pathlib import Path

import pytest
from connect_cases.commands import curl, run

from manual import client_tools
from support import manual
from support.grid import Grid
from support.tokens import accept_tokens
from support.tools import CACHE, ROOT

pytestmark = pytest.mark.release

GO, JAVA, MCP = (f"docs/clients/{name}.md" for name in ["go", "java", "mcp"])
EXAMPLES = ROOT / "examples/clients"
# For each comment of a command: what its output contains.
CLAIMS = {
    "": "",
    "250 twice, then BALANCE_SHORT": "250\n250\nbank.v1.Account BALANCE_SHORT\n",
    "three tools": "Tools (3)",
    "250": '"cents": "250"',
}
# These commands download packages. The tests use those of `client_tools` instead.
DOWNLOADS = ("go install ", "go mod tidy", "pip install ")
# Debian's grpc-go 1.33 has the predecessors of these functions.
OLDER_GO = {
    '\t"google.golang.org/grpc/credentials/insecure"\n': "",
    "grpc.NewClient(": "grpc.Dial(",
    "grpc.WithTransportCredentials(insecure.NewCredentials())": "grpc.WithInsecure()",
}
# Starts a server over stdio, and prints its tools and the results of the given calls.
MCP_CLIENT = """
import asyncio, json, sys
from fastmcp import Client
from fastmcp.client.transports import PythonStdioTransport

async def main(server, env, calls):
    async with Client(PythonStdioTransport(server, env=env)) as client:
        tools = {tool.name: tool.model_dump() for tool in await client.list_tools()}
        results = [await client.call_tool(*call, raise_on_error=False) for call in calls]
    contents = [one.content[0].text if one.is_error else one.structured_content for one in results]
    print(json.dumps([tools, contents]))

asyncio.run(main(*json.load(sys.stdin)))
"""
SLOW_METHOD = '''
    @afdg.method
    async def slow(self) -> int:
        """Adds a cent slowly."""
        await self.ctx.sleep(6)
        self.balance.set(await self.get() + 1)
        return await self.get()
'''


@pytest.fixture
def terminal(afdg, scratch, python_sdk):
    """A shell whose folder has a `project` for agents in Python."""
    (scratch / "project").mkdir()
    (scratch / "project/.venv").symlink_to(python_sdk.parents[1])
    return manual.Terminal(afdg, scratch)


@pytest.fixture(scope="session")
def go():
    return client_tools.go()


@pytest.fixture(scope="session")
def java():
    return client_tools.java()


@pytest.fixture(scope="session")
def fastmcp():
    return client_tools.fastmcp()


def program_of(page, language, file):
    """Returns a file of the examples, after checking that the page shows it whole."""
    program = (EXAMPLES / file).read_text()
    assert program in manual.blocks(page, language), f"{page} differs from {file}"
    return program


def replaced(text, changes):
    for old, new in changes.items():
        assert old in text
        text = text.replace(old, new)
    return text


def succeed(terminal, command):
    exit_code, output = terminal.run(command)
    assert exit_code == 0, command
    return output


def follow(terminal, page):
    commands = manual.commands(page)
    assert any(command.comment for command in commands)
    for command in commands:
        if command.text.startswith(manual.START_GRID):
            assert command.text == f"{manual.START_GRID} --http-listen {manual.HTTP_ADDRESS}"
        elif not any(download in command.text for download in DOWNLOADS):
            assert CLAIMS[command.comment] in succeed(terminal, command.text)


def start_with_python_agent(terminal, *options, methods=""):
    agent = terminal.folder / "project/transfer.py"
    agent.write_text((ROOT / "examples/manual/python/transfer.py").read_text() + methods)
    terminal.start_grid(str(agent), "--with-examples", *options)


def use_programs_of(terminal, root):
    [libraries] = root.glob("usr/lib/*-linux-gnu")
    succeed(terminal, f'export PATH="{root}/usr/bin:$PATH" LD_LIBRARY_PATH={libraries}')


def test_go(terminal, go):
    program = program_of(GO, "go", "deposit.go")
    start_with_python_agent(terminal)
    use_programs_of(terminal, go)
    assert succeed(terminal, f"gofmt -l {EXAMPLES}") == ""

    # Debian's libraries are no modules, so a link gives the project its import path.
    project, link = terminal.folder / "target/deposit", terminal.folder / "go/src/example.com/deposit"
    project.mkdir()
    link.parent.mkdir(parents=True)
    link.symlink_to(project)
    paths = f"GOPATH={terminal.folder}/go:{go}/usr/share/gocode GOCACHE={CACHE}/go-build"
    succeed(terminal, f"export GO111MODULE=off {paths}")
    # One command for all packages could exceed its time limit.
    for package in ["protobuf/types/descriptorpb", "grpc/status", "grpc"]:
        succeed(terminal, f"go build google.golang.org/{package}")
    terminal.save("target/deposit/deposit.go", replaced(program, OLDER_GO))
    follow(terminal, GO)

    # The same commands work for a file that the grid has written.
    [generate] = [command.text for command in manual.commands(GO) if command.text.startswith("protoc ")]
    succeed(terminal, 'export OPTIONS="$OPTIONS,Mtransfer/v1/transfer.proto=example.com/deposit/transfer/v1"')
    succeed(terminal, for_python_agent(generate))
    succeed(terminal, "go build example.com/deposit/transfer/v1")


def for_python_agent(protoc):
    folders = {"-Iproto -Iexamples/bank/proto": "-Iproto -Iproject/proto"}
    return replaced(protoc, folders | {"bank/v1/bank.proto": "transfer/v1/transfer.proto"})


def test_java(terminal, java):
    start_with_python_agent(terminal)
    use_programs_of(terminal, java)
    terminal.save("Deposit.java", program_of(JAVA, "java", "Deposit.java"))
    for folder in ["target/lib", "target/java", "bin"]:
        (terminal.folder / folder).mkdir()
    for jar in client_tools.jars(java):
        (terminal.folder / "target/lib" / jar.name).symlink_to(jar.resolve(strict=True))
    (terminal.folder / "bin/protoc-gen-grpc-java").symlink_to(java / "usr/bin/grpc_java_plugin")
    succeed(terminal, 'export PATH="$PWD/bin:$PATH"')
    details = client_tools.error_details_proto()
    succeed(terminal, f"protoc -I{details.parents[2]} --java_out=target/java {shlex.quote(str(details))}")
    follow(terminal, JAVA)

    # The same commands work for a file that the grid has written.
    [generate] = [command.text for command in manual.commands(JAVA) if command.text.startswith("protoc ")]
    succeed(terminal, for_python_agent(generate))
    succeed(terminal, "javac -cp 'target/java:target/lib/*' target/java/transfer/v1/AccountGrpc.java")
    for name in ["afdg/Options", "transfer/v1/Transfer"]:
        assert (terminal.folder / f"target/java/{name}.class").exists()


def use_tools(fastmcp, server: Path, calls, **env):
    """Returns the tools by name, and for each call its result or the text of its error."""
    done = subprocess.run(
        [fastmcp / "bin/python", "-c", MCP_CLIENT],
        input=json.dumps([str(server), env, calls]),
        stdout=subprocess.PIPE,
        text=True,
        check=True,
        env=os.environ | {"FASTMCP_CHECK_FOR_UPDATES": "off"},
    )
    return json.loads(done.stdout)


def keyed(tool, idempotency_key, **arguments):
    return tool, {"Idempotency-Key": idempotency_key, **arguments}


def test_mcp(terminal, fastmcp):
    program = program_of(MCP, "python", "bank_tools.py")
    start_with_python_agent(terminal, "--http-listen", manual.HTTP_ADDRESS, methods=SLOW_METHOD)
    (terminal.folder / "target/venv").symlink_to(fastmcp)
    succeed(terminal, "export FASTMCP_CHECK_FOR_UPDATES=off")
    terminal.save("bank_tools.py", program)
    follow(terminal, MCP)

    more = "".join(f'"{name.lower()}": "/transfer.v1.Account/{name}", ' for name in ["Open", "Slow"])
    changes = {"TOOLS = {": f"TOOLS = {{{more}", "TIMEOUT_SECONDS = 30": "TIMEOUT_SECONDS = 5"}
    terminal.save("more_tools.py", replaced(program, changes))
    calls = [
        *2 * [keyed("deposit", "1", account="max", cents="5")],
        keyed("deposit", "1", account="max", cents="6"),
        keyed("deposit", "2", account="max", amount="5"),
        keyed("withdraw", "3", account="max", cents="6"),
        keyed("open", "4", key="max", cents="-1"),
        keyed("open", "5", key="max", cents="7"),
        *3 * [keyed("slow", "6", key="max")],
    ]
    tools, results = use_tools(fastmcp, terminal.folder / "more_tools.py", calls)

    assert set(tools) == {"get_balance", "deposit", "withdraw", "open", "slow"}
    assert tools["withdraw"]["description"].startswith("Takes money from the account.")
    assert tools["slow"]["description"] == "Adds a cent slowly."
    assert set(tools["deposit"]["input_schema"]["properties"]) == {"Idempotency-Key", "account", "cents"}
    assert set(tools["open"]["input_schema"]["required"]) == {"Idempotency-Key", "key", "cents"}
    assert list(tools["get_balance"]["input_schema"]["properties"]) == ["account"]
    first, repeat, reused, misspelled, short, not_opened, opened, late, _, finished = results
    assert first == repeat == {"cents": "5"}
    assert "ID_REUSED" in reused
    assert "Unknown arguments: amount" in misspelled
    assert "BALANCE_SHORT" in short and '"short_by_cents": "1"' in short
    assert "NOT_OPENED" in not_opened
    assert opened == {}
    assert "DEADLINE_OUTCOME_UNKNOWN" in late
    assert finished == {"value": "8"}


def test_a_rule_limits_the_tools(afdg, scratch, fastmcp):
    """`afdg dev` accepts no tokens, so this test has a grid of separate servers."""
    [rule] = manual.blocks(MCP, "text")
    grid = Grid(afdg, tls=True, regions=1, http_origins=["https://shop.example"])
    accept_tokens(grid, "assistant")
    url = f"https://{grid.http['extension']}"

    def status_for(account):
        options = ["--cacert", grid.admin / "ca.crt", "--header", "authorization: Bearer assistant"]
        options += ["--output", os.devnull, "--write-out", "%{http_code}"]
        return run(*curl(*options, f"{url}/bank.v1.Account/GetBalance?account={account}"))

    with grid:
        grid.wait_for_newest_format()
        grid.output(*shlex.split(rule.replace("\\\n", ""))[1:])
        grid.wait("the rule applies", lambda: status_for("mia") == "200")
        assert status_for("max") == "403"

        server = scratch / "bank_tools.py"
        program = program_of(MCP, "python", server.name)
        server.write_text(replaced(program, {f"http://{manual.HTTP_ADDRESS}": url}))
        calls = [
            keyed("deposit", "1", account="mia", cents="5"),
            keyed("deposit", "2", account="max", cents="5"),
            keyed("withdraw", "3", account="mia", cents="5"),
        ]
        env = {"AFDG_TOKEN": "assistant", "SSL_CERT_FILE": str(grid.admin / "ca.crt")}
        _, (allowed, other_agent, other_method) = use_tools(fastmcp, server, calls, **env)
    assert allowed == {"cents": "5"}
    assert "ACCESS_DENIED" in other_agent and "ACCESS_DENIED" in other_method
