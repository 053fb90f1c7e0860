"""Projects as people lay them out, and the changes that they make to them."""

import contextlib
import json
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from connect_cases.commands import run

from support import tools
from support.grid import NODES, Grid
from support.sdks import TYPESCRIPT_SOURCE
from support.waiting import SECONDS_MAX, wait_for_ready_file
from workers.project import LANGUAGES, Project

PYTHON_AGENTS = """
import email.message, logging, os, types
import afdg
from .email import SENDER
from .logging import LEVEL
from .types import Mail

@afdg.agent("shop.v1.Mailer")
class Mailer(afdg.Agent):
    @afdg.method
    async def get(self) -> Mail:
        return Mail(f"{SENDER} {LEVEL} {os.environ['SMTP_HOST']} {email.message.Message.__name__}")
"""
PYTHON_NEIGHBOURS = {
    "types.py": "from dataclasses import dataclass\n@dataclass\nclass Mail:\n    text: str\n",
    "email.py": "SENDER = 'shop'\n",
    "logging.py": "LEVEL = 'info'\n",
}
JEST_TEST = """
import { TestGrid } from "afdg";
import wallet, { Wallet } from "./wallet";

test("add", async () => {
  const grid = new TestGrid([wallet], { twice: true });
  try {
    await grid.call(Wallet.at("ann").add({ cents: 50 }));
    expect(await grid.call(Wallet.at("ann").give({ to: ["bob"], cents: 20 }))).toEqual({ cents: 30 });
    await expect(grid.call(Wallet.at("bob").add({ cents: -21 }))).rejects.toMatchObject({ reason: "SHORT" });
  } finally {
    await grid.close();
  }
}, 60_000);
"""
# Each edit gives the first parameter's number to a new one, if the `.proto` is written afresh.
NEW_FIRST_PARAMETER = {
    "python": {"def note(self, text: str)": 'def note(self, by: str = "", text: str = "")'},
    "typescript": {
        "z.object({ text: z.string() })": 'z.object({ by: z.string().default(""), text: z.string() })'
    },
}


@contextlib.contextmanager
def developing(afdg: Path, folder: Path, file: str, *flags: str) -> Iterator[Callable[..., Any]]:
    """Runs `afdg dev`, and returns a function that calls its agents."""
    ready = folder / "ready.json"
    ready.unlink(missing_ok=True)
    addresses = ["--listen=127.0.0.1:0", "--http-listen=127.0.0.1:0"]
    process = subprocess.Popen([afdg, "dev", file, *addresses, "--ready-file", ready, *flags], cwd=folder)
    endpoint = wait_for_ready_file(process, ready)["endpoint"]
    yield lambda *words: json.loads(run(afdg, "call", *words, "-ojson", "--endpoint", endpoint))
    process.send_signal(signal.SIGINT)
    assert process.wait(SECONDS_MAX) == 0


@pytest.mark.parametrize("has_init", [True, False])
def test_a_package_may_have_modules_with_standard_names(afdg: Path, scratch: Path, has_init: bool) -> None:
    package = scratch / "src/shop"
    package.mkdir(parents=True)
    files = PYTHON_NEIGHBOURS | {"agents.py": PYTHON_AGENTS} | ({"__init__.py": ""} if has_init else {})
    for name, text in files.items():
        (package / name).write_text(text)
    (scratch / ".env").write_bytes('\ufeffexport SMTP_HOST="mail.example"\r\n\r\n'.encode())
    with developing(afdg, scratch, "src/shop/agents.py") as call:
        assert call("shop.v1.Mailer/a", "Get") == {"text": "shop info mail.example Message"}


def test_jest_runs_agents(afdg: Path, node_sdk: Path, scratch: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (scratch / "node_modules").symlink_to(node_sdk)
    (scratch / "package.json").write_text("{}")
    (scratch / "wallet.test.ts").write_text(JEST_TEST)
    shutil.copy(TYPESCRIPT_SOURCE / "test/fixtures/wallet.ts", scratch)
    # As in Jest's usual setup, the files become CommonJS.
    sources = ["wallet.ts", "wallet.test.ts"]
    run(node_sdk / ".bin/esbuild", *sources, "--format=cjs", "--outdir=out", "--log-level=error", cwd=scratch)
    monkeypatch.setenv("AFDG_PROGRAM", str(afdg))
    run(tools.jest(), "--no-watchman", "--roots=out", cwd=scratch)


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_stop_hook_runs_in_workers_only(afdg: Path, scratch: Path, language: str) -> None:
    file = f"billing{LANGUAGES[language]}"
    project = Project(afdg, scratch / "project", file)
    project.write_proto()
    assert not list(project.folder.glob("stopped-*"))
    with developing(afdg, project.folder, file) as call:
        worker, _ = call(f"{language}.v1.Billing/a", "Inspect")["value"].split()
    assert (project.folder / f"stopped-{worker}").exists()


def test_a_stored_model_reads_back_equal_or_is_refused(afdg: Path, scratch: Path) -> None:
    project, agent = Project(afdg, scratch / "project", "accounts.py"), "python.v1.Accounts/a"
    with developing(afdg, project.folder, "accounts.py") as call:
        assert "a Trial would be read as a Plan" in call(agent, "Open", '{"isTrial": true}')["value"]
        assert call(agent, "Open") == {"value": "opened"}
        assert [call(agent, "Touch")["value"] for _ in range(2)] == ["1234 s3 424242 700"] * 2


def test_a_field_is_renamed_with_an_alias(afdg: Path, scratch: Path) -> None:
    project = Project(afdg, scratch / "project", "billing.py")
    with developing(afdg, project.folder, "billing.py", "--data=data") as call:
        call("python.v1.Billing/a", "Update", '{"change": {"name": "Ann"}}')
    alias = 'pydantic.AliasChoices("title", "name")'
    project.edit("billing.py", {'name: str = ""': f'title: str = Field("", validation_alias={alias})'})
    with developing(afdg, project.folder, "billing.py", "--data=data") as call:
        assert call("python.v1.Billing/a", "Update", '{"change": {}}')["title"] == "Ann"
        assert call("python.v1.Billing/a", "Update", '{"change": {"name": "Eve"}}')["title"] == "Eve"


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_fresh_proto_folder_cant_renumber_fields(afdg: Path, scratch: Path, language: str) -> None:
    file, agent = f"billing{LANGUAGES[language]}", f"{language}.v1.Billing/ann"
    project = Project(afdg, scratch / "project", file)
    project.write_proto()
    deployed = shutil.copytree(project.proto, scratch / "deployed")
    flags = ["--with-examples", "--workers=1", *project.flags]
    with Grid(afdg, tls=False, regions=1, node_flags=flags) as grid:
        grid.repeat("call", agent, "Note", '{"text": "before"}', "--idempotency-key=1")
        grid.wait_for_newest_format()
        project.edit(file, NEW_FIRST_PARAMETER[language])
        shutil.rmtree(project.proto)
        project.write_proto()
        assert "text" in grid.execute("type", "check", *project.flags).stdout
        assert not grid.run("type", "check", *project.flags)
        # With the catalog, and in a restart of everything that begins with a node.
        for victims in [["node-1"], [*NODES[1:], "catalog"]]:
            grid.kill(*victims)
            earlier = len(grid.log("node-1"))
            grid.start("node-1")
            assert grid.running.pop("node-1").wait(SECONDS_MAX) != 0
            assert "NoteRequest.text has moved from number 2 to 3" in " ".join(
                grid.log("node-1")[earlier:].split()
            )
        shutil.rmtree(project.proto)
        shutil.copytree(deployed, project.proto)
        project.write_proto()
        grid.start_and_wait("catalog", *NODES)
        grid.repeat("call", agent, "Note", '{"by": "bob", "text": "after"}', "--idempotency-key=2")
        assert grid.answer("call", agent, "GetNotes") == {"value": ["before", "after"]}
