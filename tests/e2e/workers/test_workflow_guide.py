"""The programs of the pages on races, outputs, named limits and expiry work in a `TestGrid` too."""

import os
import subprocess
from pathlib import Path
from textwrap import dedent, indent
from typing import NamedTuple

import pytest

from support import manual, sdks


class Guide(NamedTuple):
    agent: str
    expected: str
    python: str
    typescript: str


GUIDES = {
    "parallel": Guide(
        "Review",
        "score 7, approved by ann and bob",
        """
        review = grid.start(agent.run())
        for name in ["ann", "bob"]:
            grid.call(agent.approve(name))
        print(review.result())
        """,
        """
        const review = await grid.start(agent.run());
        for (const name of ["ann", "bob"]) await grid.call(agent.approve({ name }));
        console.log((await review.result()).value);
        """,
    ),
    "outputs": Guide(
        "Poet",
        "Ode to joy\n*Ode to joy",
        """
        watcher = grid.follow(agent.watch())
        print(grid.call(agent.write("joy")))
        print(*("*" * token.is_first + token.text for token in watcher.fetch()))
        """,
        """
        const watcher = await grid.follow(agent.watch());
        console.log((await grid.call(agent.write({ topic: "joy" }))).value);
        console.log(...(await watcher.fetch()).map(({ text, isFirst }) => (isFirst ? "*" : "") + text));
        """,
    ),
    "named-limits": Guide(
        "Translator",
        "HELLO",
        """
        grid.set_limit("model/acme", at_once=1)
        print(grid.call(agent.translate("acme", "hello")))
        """,
        """
        await grid.setLimit("model/acme", { atOnce: 1 });
        console.log((await grid.call(agent.translate({ customer: "acme", text: "hello" }))).value);
        """,
    ),
    "expiry": Guide(
        "Basket",
        "1\n2\n3\n1",
        """
        for days in [0, 29, 29, 30]:
            grid.advance(timedelta(days=days))
            print(grid.call(agent.add("tea")))
        """,
        """
        for (const days of [0, 29, 29, 30]) {
          await grid.advance(days * 86_400_000);
          console.log(String((await grid.call(agent.add({ item: "tea" }))).value));
        }
        """,
    ),
}
PYTHON = """
with afdg.TestGrid({0}, twice=True) as grid:
    agent = {0}.at("a")
"""
TYPESCRIPT = """
import {{ TestGrid }} from "afdg";
import implementation, {{ {0} }} from "./guide.ts";
const [grid, agent] = [new TestGrid([implementation], {{ twice: true }}), {0}.at("a")];
{1}
await grid.close();
"""


@pytest.mark.parametrize("name", GUIDES)
def test_the_programs_of_a_guide(name: str, afdg: Path, scratch: Path, python_sdk: Path) -> None:
    page, guide = f"docs/agents/{name}.md", GUIDES[name]
    test = PYTHON.format(guide.agent) + indent(dedent(guide.python), "    ")
    (scratch / "guide.py").write_text(manual.blocks(page, "python")[0] + test)
    (scratch / "guide.ts").write_text(manual.blocks(page, "ts")[0])
    (scratch / "main.ts").write_text(TYPESCRIPT.format(guide.agent, guide.typescript))
    (scratch / "node_modules").symlink_to(sdks.node_sdk())
    (scratch / "package.json").write_text('{"type": "module"}')
    variables = os.environ | {"AFDG_PROGRAM": str(afdg)}
    for command in [[python_sdk, "guide.py"], ["node", "--import=tsx", "main.ts"]]:
        output = subprocess.check_output(command, cwd=scratch, env=variables, text=True)
        assert output.strip() == guide.expected
