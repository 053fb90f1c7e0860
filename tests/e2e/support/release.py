"""The files that are kept of a release.

Folders are kept as archives, so that cargo, buf and the linters don't take their files for the project's own.
"""

import dataclasses
import io
import tarfile
from collections.abc import Iterable
from pathlib import Path

from support.tools import ROOT

RELEASES = ROOT / "tests/fixtures/releases"
# Its data needs a migration, and so has its own tests.
FIRST = "596bf1a"
# Stands for the location of AFDG's source in the files of the project.
CHECKOUT = b"/AFDG_CHECKOUT"


@dataclasses.dataclass(frozen=True)
class Archive:
    file: Path

    def write(self, files: dict[str, bytes]) -> None:
        """Stores files by relative paths, without owners and times. A path with a final / is a folder."""
        with tarfile.open(self.file, "w:xz") as archive:
            for name, content in sorted(files.items()):
                entry = tarfile.TarInfo(name)
                entry.size = len(content)
                if name.endswith("/"):
                    entry.type, entry.mode = tarfile.DIRTYPE, 0o755
                archive.addfile(entry, io.BytesIO(content))

    def unpack(self, folder: Path) -> None:
        with tarfile.open(self.file) as archive:
            archive.extractall(folder, filter="data")


class Release:
    """Of the releases before 0.1.3, only `data` is kept."""

    def __init__(self, folder: Path) -> None:
        self.name = folder.name
        self.interface = folder / "interface.txt"
        self.protos = Archive(folder / "proto.tar.xz")
        self.project = Archive(folder / "project.tar.xz")
        self.data = Archive(folder / "data.tar.xz")
        self.exports = folder / "exports.txt"
        self.app_data = Archive(folder / "app-data.tar.xz")
        self.open_transactions = Archive(folder / "open-transactions.tar.xz")

    def project_in(self, language: str) -> Archive:
        return Archive(self.exports.with_name(f"project-{language}.tar.xz"))

    def interface_lines(self) -> set[str]:
        return set(self.interface.read_text().splitlines())


def read_files(folder: Path, patterns: Iterable[str] = ("**/*",)) -> dict[str, bytes]:
    """Returns the content of the matching files by their paths relative to `folder`."""
    paths = [path for pattern in patterns for path in folder.glob(pattern) if path.is_file()]
    return {str(path.relative_to(folder)): path.read_bytes() for path in paths}
