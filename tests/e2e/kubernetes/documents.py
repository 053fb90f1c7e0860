"""Finds commands and values in the docs, so that the tests use them as they are written."""

import re
import textwrap

from support import tools

CHART_README = "deploy/helm/afdg/README.md"


def code(page: str, containing: str) -> str:
    """Returns the page's only code block or inline code that contains this text."""
    text = (tools.ROOT / page).read_text()
    pieces = re.findall(r"```\w*\n(.*?)```|`([^`\n]+)`", text, re.DOTALL)
    found = [piece for block, inline in pieces if containing in (piece := block or inline)]
    assert len(found) == 1, f"{page} has {len(found)} pieces of code with {containing!r}"
    return textwrap.dedent(found[0]).strip()
