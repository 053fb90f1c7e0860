"""Imports the author's file in a worker."""

import ast
import importlib
import importlib.machinery as machinery
import importlib.util
import os
import sys
from pathlib import Path
from types import CodeType
from typing import Any

from ._errors import DeclarationError
from ._traces import is_library


class _SourceLoader(machinery.SourceFileLoader):
    """Ignores `.pyc` files, which stay valid after an edit that keeps the file's size and second."""

    def get_code(self, fullname: str) -> CodeType:
        return self.source_to_code(self.get_data(self.path), self.path)


def load(file: str) -> None:
    """Imports the file under the name by which its neighbours and its tests import it."""
    path = Path(os.path.abspath(file))
    root = _root_of(path)
    names = [*path.parent.relative_to(root).parts, *([] if path.name == "__init__.py" else [path.stem])]
    if names[0] in sys.modules:
        raise DeclarationError(f"Python has another module named '{names[0]}'; rename the file or package")
    sys.path.insert(0, str(root))
    _compile_from_source(str(root))
    if root != path.parent:
        # A module of a package can import its neighbours by their bare names, unless Python has such a name.
        libraries = (index for index, folder in enumerate(sys.path) if index and "-packages" in folder)
        sys.path.insert(next(libraries, len(sys.path)), str(path.parent))
        importlib.import_module(".".join(names))
        return
    # By its path, because the name need not be an identifier.
    loader = _SourceLoader(names[0], file)
    spec = importlib.util.spec_from_file_location(names[0], file, loader=loader)
    assert spec is not None
    module = sys.modules[names[0]] = importlib.util.module_from_spec(spec)
    loader.exec_module(module)


def _root_of(file: Path) -> Path:
    """Returns the folder that has the file's outermost package, or else the file itself.

    A folder is a package if it has an `__init__.py`, or if the file imports from it.
    """
    folders = list(file.parents)
    levels = 0
    for node in ast.walk(ast.parse(file.read_bytes(), str(file))):
        if isinstance(node, ast.ImportFrom) and node.level:
            levels = max(levels, node.level)
        elif isinstance(node, ast.Import | ast.ImportFrom):
            modules = (
                [node.module or ""] if isinstance(node, ast.ImportFrom) else [own.name for own in node.names]
            )
            levels = max(levels, *(_levels_to(module.partition(".")[0], folders) for module in modules))
    while (folders[levels:] and (folders[levels] / "__init__.py").is_file()) and folders[
        levels
    ].name.isidentifier():
        levels += 1
    packages = folders[:levels]
    if invalid := [folder for folder in packages if not folder.name or "." in folder.name]:
        raise DeclarationError(f"{invalid[0]} can't be a package; rename it, or use no relative imports")
    return folders[levels]


def _levels_to(name: str, folders: list[Path]) -> int:
    """Returns the number of packages up to the folder with this name, or 0 if another module has it."""
    levels = next((index + 1 for index, folder in enumerate(folders) if folder.name == name), 0)
    if not levels or name in sys.modules or machinery.PathFinder.find_spec(name, [str(folders[0])]):
        return 0
    installed = importlib.util.find_spec(name)
    return (
        levels
        if installed is None or str(folders[levels - 1]) in (installed.submodule_search_locations or ())
        else 0
    )


def _compile_from_source(root: str) -> None:
    finder = machinery.FileFinder.path_hook(
        (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
        (_SourceLoader, machinery.SOURCE_SUFFIXES),
        (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
    )

    def find_in_project(path: str) -> Any:
        folder = os.path.join(os.path.abspath(path), "")
        if is_library(folder) or not folder.startswith(os.path.join(root, "")):
            raise ImportError("not a folder of the project")
        return finder(path)

    sys.path_hooks.insert(0, find_in_project)
    sys.path_importer_cache.clear()
