"""Imports the author's file in a worker."""

import importlib
import importlib.machinery as machinery
import importlib.util
import os
import sys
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
    root, base = os.path.split(os.path.abspath(file))
    names = [] if base == "__init__.py" else [os.path.splitext(base)[0]]
    while os.path.isfile(os.path.join(root, "__init__.py")) and os.path.basename(root).isidentifier():
        root, package = os.path.split(root)
        names.insert(0, package)
    if names[0] in sys.modules:
        raise DeclarationError(f"Python has another module named '{names[0]}'; rename the file or package")
    sys.path.insert(0, root)
    _compile_from_source(root)
    if len(names) > 1 or base == "__init__.py":
        importlib.import_module(".".join(names))
        return
    # By its path, because the name need not be an identifier.
    loader = _SourceLoader(names[0], file)
    spec = importlib.util.spec_from_file_location(names[0], file, loader=loader)
    assert spec is not None
    module = sys.modules[names[0]] = importlib.util.module_from_spec(spec)
    loader.exec_module(module)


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
