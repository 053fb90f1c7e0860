"""The programs of the guide on races and signals do what it says."""

import os
import subprocess
from pathlib import Path

from support import manual, sdks
from support.tools import ROOT

PAGE = "docs/agents/parallel.md"
EXPECTED = "score 7, approved by ann and bob"
PYTHON = """
from afdg import TestGrid
with TestGrid(Review, twice=True) as grid:
    review = grid.start(Review.at("a").run())
    for name in ["ann", "bob"]:
        grid.call(Review.at("a").approve(name))
    print(review.result())
"""
TYPESCRIPT = """
import { TestGrid } from "afdg";
import implementation, { Review } from "./review.ts";
const grid = new TestGrid([implementation], { twice: true });
const review = await grid.start(Review.at("a").run());
for (const name of ["ann", "bob"]) await grid.call(Review.at("a").approve({ name }));
console.log((await review.result()).value);
await grid.close();
"""


def test_the_review_gets_its_score_and_its_approvals(afdg: Path, scratch: Path, python_sdk: Path) -> None:
    (scratch / "review.py").write_text(manual.blocks(PAGE, "python")[0] + PYTHON)
    (scratch / "review.ts").write_text(manual.blocks(PAGE, "ts")[0])
    (scratch / "main.ts").write_text(TYPESCRIPT)
    (scratch / "node_modules").symlink_to(sdks.node_sdk())
    (scratch / "package.json").write_text('{"type": "module"}')
    variables = os.environ | {"AFDG_PROGRAM": str(afdg)}
    for command in [[python_sdk, "review.py"], ["node", "--import=tsx", "main.ts"]]:
        assert subprocess.check_output(command, cwd=scratch, env=variables, text=True).strip() == EXPECTED


def test_the_review_in_rust_is_that_of_a_unit_test() -> None:
    [review] = manual.blocks(PAGE, "rust")
    assert "".join(review.split()) in "".join((ROOT / "agent/src/tests/review.rs").read_text().split())
