"""Installs software into a cache. Installations may run at the same time, and may be interrupted."""

import contextlib
import fcntl
import os
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from . import Failure
from .commands import run

APT_OPTIONS = ["-qq", "--no-install-recommends", "--option=DPkg::Lock::Timeout=600"]


@dataclass(frozen=True)
class Installer:
    cache: Path

    @contextlib.contextmanager
    def lock(self, name: str) -> Iterator[None]:
        """Excludes all other processes that use this name with the same cache."""
        self.cache.mkdir(parents=True, exist_ok=True)
        with (self.cache / f"{name}.lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def once(self, name: str, fill: Callable[[Path], None]) -> Path:
        """Returns a folder in the cache. Unless it is complete, deletes it and calls `fill` to create it."""
        folder = self.cache / name
        with self.lock(name):
            if not (folder / ".complete").exists():
                print(f"installing {folder}", file=sys.stderr)
                shutil.rmtree(folder, ignore_errors=True)
                fill(folder)
                (folder / ".complete").touch()
        return folder

    def conda_program(self, name: str, package: str) -> Path:
        """Returns a program from PATH, or else from conda-forge."""
        return Path(shutil.which(name) or self.conda_packages(package.replace("=", "-"), package) / name)

    def conda_packages(self, name: str, *packages: str) -> Path:
        """Returns the folder with the programs of these packages."""

        def fill(folder: Path) -> None:
            client = shutil.which("micromamba") or shutil.which("conda")
            if not client:
                raise Failure(
                    f"install micromamba or conda, to get {' and '.join(packages)} from conda-forge"
                )
            options = ["--quiet", "--yes", "--override-channels", "--channel=conda-forge"]
            run(client, "create", *options, "--prefix", folder, *packages)

        return self.once(name, fill) / "bin"

    def unpacked_debian_packages(self, *packages: str) -> Path:
        """Returns a root folder with these packages, and the dependencies that this machine lacks.

        Unlike an installation, this starts no daemon and does not need root.
        """

        def fill(folder: Path) -> None:
            if not shutil.which("apt-get"):
                raise Failure(f"{' and '.join(packages)} can only be installed on a system with apt-get")
            with tempfile.TemporaryDirectory() as work:
                for part in ["lists", "archives"]:
                    Path(work, part, "partial").mkdir(parents=True)
                settings = [f"Dir::State::Lists={work}/lists", f"Dir::Cache={work}", "Debug::NoLocking=true"]
                apt = ["apt-get", *(f"--option={setting}" for setting in settings)]
                run(*apt, "update", "-qq")
                run(*apt, "install", *APT_OPTIONS, "--download-only", "--reinstall", *packages)
                for archive in Path(work, "archives").glob("*.deb"):
                    run("dpkg", "--extract", archive, folder)

        return self.once(f"debian-{packages[0]}", fill)

    def debian_packages(self, is_present: Callable[[], object], *packages: str) -> None:
        """Installs packages in the system, if necessary with sudo. They must contain no daemon."""
        # The files of a package exist before its installation is complete.
        unfinished = self.cache / f"{packages[0]}.unfinished"
        with self.lock("apt"):
            if is_present() and not unfinished.exists():
                return
            sudo = ["sudo"] if os.geteuid() != 0 else []
            if not all(map(shutil.which, [*sudo, "apt-get"])):
                raise Failure(f"install the Debian packages {' and '.join(packages)}, or run this as root")
            print("installing", *packages, file=sys.stderr)
            unfinished.touch()
            batch = [*sudo, "env", "DEBIAN_FRONTEND=noninteractive"]
            if any(Path("/var/lib/dpkg/updates").iterdir()):
                # apt-get refuses to continue an interrupted installation.
                run(*batch, "dpkg", "--configure", "--pending")
            run(*batch, "apt-get", "update", "-qq")
            run(*batch, "apt-get", "install", *APT_OPTIONS, *packages)
            unfinished.unlink()

    def debian_program(self, name: str, package: str) -> None:
        """Makes sure that a program is on PATH."""
        self.debian_packages(lambda: shutil.which(name), package)
