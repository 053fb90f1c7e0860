"""Formats the parts of a page."""

import re
from collections.abc import Iterable, Sequence

COMMAND = "tests/e2e/run --python -m reference"


def page(title: str, sources: str, *blocks: str) -> str:
    origin = f"This page is generated from {sources}. To update it, run `{COMMAND}`."
    return "\n\n".join(block.strip() for block in [f"# {title}", origin, *blocks] if block) + "\n"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    return "\n".join("| " + " | ".join(cell.replace("|", r"\|") for cell in line) + " |" for line in lines)


def code(*texts: str) -> str:
    return ", ".join(f"`{text}`" for text in texts)


def link(heading: str) -> str:
    """Returns a link to a heading on the same page."""
    return f"[{heading}](#{anchor(heading)})"


def anchor(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def source_link(file: str) -> str:
    return f"[`{file}`](../../{file})"


def escape(text: str) -> str:
    """Keeps plain text from being read as emphasis or HTML. Leaves code spans as they are."""
    return re.sub(r"(`[^`]*`)|[*<]", lambda found: found[1] or "\\" + found[0], text)


def sentence(text: str) -> str:
    return text[0].upper() + text[1:].removesuffix(".") + "."


def quantity(name: str, value: int) -> str:
    """Formats a value in the largest exact unit. The name of its constant or setting tells the dimension."""
    words = name.lower().replace(".", "_").split("_")
    if value and "bytes" in words:
        return _in_units(value, [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("bytes", 1)])
    if value and ("ms" in words or "s" in words and "per" not in words):
        ms = value if "ms" in words else value * 1_000
        units = [("days", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000), ("ms", 1)]
        return "24 h" if ms == 86_400_000 else _in_units(ms, units)
    return f"{value:,}"


def _in_units(value: int, units: Sequence[tuple[str, int]]) -> str:
    unit, size = next((unit, size) for unit, size in units if value % size == 0)
    return "1 byte" if (value, unit) == (1, "bytes") else f"{value // size:,} {unit}"
