"""Compiles a released project against the libraries that cargo has built for this checkout.

Cargo shares nothing between workspaces, so with its own manifest, each project would compile the whole grid.
"""

import json
import os
import tomllib
from pathlib import Path
from typing import Any

from connect_cases.commands import run

from support.tools import ROOT

BUILD = ["cargo", "build", "--locked", "-p=afdg-test-features", "-p=afdg-cli", "-p=afdg-tests", "--bins"]


class SharedBuild:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._libraries: dict[str, Path] = {}
        self._paths: set[str] = set()
        messages = map(json.loads, run(*BUILD, "--quiet", "--message-format=json", cwd=ROOT).splitlines())
        # Build scripts have their own copies of some crates, with fewer features.
        for message in sorted(messages, key=lambda message: len(message.get("features", []))):
            self._paths.update(message.get("linked_paths", []))
            for file in map(Path, message.get("filenames", [])):
                if file.suffix == ".rlib":
                    self._libraries[message["target"]["name"]] = file
                # Each crate has a folder of its own.
                if file.parent.name == "out":
                    self._paths.add(f"dependency={file.parent}")

    def library(self, package: Path) -> None:
        """Compiles a package's library, so that later packages can depend on it."""
        manifest = read_manifest(package)
        name = manifest.get("lib", {}).get("name", manifest["package"]["name"]).replace("-", "_")
        options = ["--crate-type=rlib", f"--crate-name={name}"]
        self._libraries[name] = self._compile(
            package, "src/lib.rs", f"lib{name}.rlib", ["dependencies"], options
        )

    def program(self, package: Path) -> Path:
        manifest = read_manifest(package)
        name = manifest.get("bin", [manifest["package"]])[0]["name"]
        return self._compile(
            package, "src/main.rs", name, ["dependencies"], [f"--crate-name={name.replace('-', '_')}"]
        )

    def tests(self, package: Path) -> Path:
        source = "src/lib.rs" if (package / "src/lib.rs").exists() else "src/main.rs"
        return self._compile(package, source, "tests", ["dependencies", "dev-dependencies"], ["--test"])

    def _compile(self, package: Path, source: str, name: str, tables: list[str], options: list[str]) -> Path:
        manifest = read_manifest(package)
        out = self._folder / manifest["package"]["name"]
        env = os.environ | {
            "OUT_DIR": str(out),
            "CARGO_MANIFEST_DIR": str(package),
            "CARGO_PKG_NAME": manifest["package"]["name"],
        }
        if not out.exists():
            out.mkdir(parents=True)
            self._paths.add(f"dependency={out}")
            if (package / "build.rs").exists():
                run(
                    self._compile(package, "build.rs", "build", ["build-dependencies"], []),
                    cwd=package,
                    env=env,
                )
        command = ["rustc", "--edition=2024", "--deny=warnings", package / source, "-o", out / name, *options]
        for crate in {crate.replace("-", "_") for table in tables for crate in manifest.get(table, {})}:
            command.append(f"--extern={crate}={self._libraries[crate]}")
        # The checkout selects the toolchain.
        run(*command, *(f"-L{path}" for path in self._paths), cwd=ROOT, env=env)
        return out / name


def read_manifest(package: Path) -> dict[str, Any]:
    return tomllib.loads((package / "Cargo.toml").read_text())
