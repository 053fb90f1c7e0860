"""The manual: its generated pages match their sources, and its written pages stay short."""

import difflib
import re
from pathlib import Path

import pytest

from reference import FOLDER, PAGES
from reference.markdown import COMMAND
from support.tools import ROOT

PAGE_WORDS_MAX = 2_000


@pytest.mark.parametrize("name", PAGES)
def test_a_generated_page_matches_its_sources(afdg: Path, name: str) -> None:
    stored, generated = (FOLDER / name).read_text(encoding="utf-8"), PAGES[name](afdg)
    if stored != generated:
        lines = stored.splitlines(keepends=True), generated.splitlines(keepends=True)
        diff = "".join(difflib.unified_diff(*lines, "stored", "generated", n=1))
        pytest.fail(f"{diff}\n{name} is out of date: build afdg, then run `{COMMAND}`", pytrace=False)


def prose_of(page: Path) -> str:
    return re.sub(r"^ *```.*?^ *```$", "", page.read_text(encoding="utf-8"), flags=re.DOTALL | re.MULTILINE)


def test_the_written_pages_stay_short() -> None:
    pages = {*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "deploy/helm/afdg/README.md"}
    pages -= {*ROOT.glob("docs/internals/adr/**/*.md"), *(FOLDER / name for name in PAGES)}
    words = {str(page.relative_to(ROOT)): len(prose_of(page).split()) for page in pages}
    too_long = {page: count for page, count in words.items() if count > PAGE_WORDS_MAX}
    assert not too_long, f"these pages have more than {PAGE_WORDS_MAX} words without their code"
