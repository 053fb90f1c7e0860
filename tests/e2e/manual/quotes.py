"""Copies the files of examples/manual into the pages that quote them.

A code block quotes a file if its first line is a comment with the file's name. A block of the language
`diff` shows the changes from a file to its second version. To update all pages:

    tests/e2e/run --python -m manual.quotes
"""

import difflib
import re
from pathlib import Path

from support.tools import ROOT

EXAMPLES = ROOT / "examples/manual"
# For each ending: the folder of its files, and that of their second versions.
FOLDERS = {
    ".py": ("python", "python/v2"),
    ".ts": ("typescript", "typescript/v2"),
    ".rs": ("rust/src", "rust/v2/src"),
    ".proto": ("rust/proto", "rust/v2/proto"),
    ".html": ("html", "html/v2"),
}
QUOTE = re.compile(
    r"^```(?P<language>python|ts|rust|proto|html|diff)\n"
    r"(?P<head>(?:#|//|<!--|---) (?P<name>[\w.]+\.(?:py|ts|rs|proto|html))(?: -->)?\n).*?^```$",
    re.DOTALL | re.MULTILINE,
)


def pages() -> list[Path]:
    return sorted(page for page in ROOT.glob("docs/*/*.md") if page.parent.name != "clients")


def file_of(name: str, version: int = 1) -> Path:
    return EXAMPLES / FOLDERS[Path(name).suffix][version - 1] / name


def updated(page: Path) -> str:
    """Returns the page with the current content of the files that it quotes."""
    return QUOTE.sub(_block, page.read_text(encoding="utf-8"))


def _block(quote: re.Match[str]) -> str:
    language, name = quote["language"], quote["name"]
    text = file_of(name).read_text(encoding="utf-8")
    if language == "diff":
        second = file_of(name, version=2).read_text(encoding="utf-8")
        changes = list(difflib.unified_diff(text.splitlines(), second.splitlines(), n=2))[2:]
        lines = ["@@" if line.startswith("@@") else line.rstrip() for line in changes]
        text = "".join(f"{line}\n" for line in [f"+++ {name}", *lines])
    return f"```{language}\n{quote['head']}{text}```"


if __name__ == "__main__":
    for page in pages():
        page.write_text(updated(page), encoding="utf-8")
