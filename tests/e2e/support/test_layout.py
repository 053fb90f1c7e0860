"""The rules of this folder: topics share code only through `support`, and there is one class for grids."""

import ast
from pathlib import Path

import pytest

FOLDER = Path(__file__).parents[1]
# `connect_cases` is a link to code in deploy/.
SHARED = {"support", "connect_cases"}
PACKAGES = {file.parent.name for file in FOLDER.glob("*/__init__.py")}


def violations(package: str, source: str) -> list[str]:
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ClassDef) and any(ast.unparse(base).endswith("Grid") for base in node.bases):
            found.append(f"{node.name} derives from Grid")
        for module in imported_modules(node):
            if module.split(".")[0] in PACKAGES - SHARED - {package}:
                found.append(f"imports {module}, which is another topic")
            elif module.rpartition(".")[2].startswith("test_"):
                found.append(f"imports {module}, which is a test")
    return found


def imported_modules(node: ast.AST) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        assert node.level < 2, "`from ..` can hide another topic"
        return [node.module] if node.module else []
    return []


def test_topics_import_only_support_and_derive_nothing_from_the_grid() -> None:
    assert [file.name for file in FOLDER.glob("*.py")] == ["conftest.py"]
    assert {file.parent.name for file in FOLDER.glob("*/*.py")} == PACKAGES, "each folder needs __init__.py"
    found = [
        f"{file.relative_to(FOLDER)}: {text}"
        for package in PACKAGES - {"connect_cases"}
        for file in (FOLDER / package).rglob("*.py")
        for text in violations(package, file.read_text())
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    "source",
    [
        "import streams.grid",
        "from streams import grid",
        "from web.test_curl import x",
        "class Own(Grid): ...",
    ],
)
def test_a_violation_is_found(source: str) -> None:
    assert violations("web", source)
