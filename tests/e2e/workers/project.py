"""An author's folder, with programs and the .proto files that `afdg` has written for them."""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from connect_cases.commands import run
from google.protobuf import descriptor_pb2
from google.protobuf.descriptor_pool import DescriptorPool

from support import sdks
from support.tools import ROOT

PROGRAMS = Path(__file__).with_name("programs")
# The endings of programs, by language. The package of their agent types is `LANGUAGE.v1`.
LANGUAGES = {"python": ".py", "typescript": ".ts"}


class Project:
    def __init__(self, afdg: Path, folder: Path, *names: str) -> None:
        """`names` are the files of `PROGRAMS` that workers run."""
        self.afdg, self.folder, self.proto = afdg, folder, folder / "proto"
        self.files = [folder / name for name in names]
        folder.mkdir()
        self.copy(*names)
        if any(file.suffix == ".ts" for file in self.files):
            (folder / "node_modules").symlink_to(sdks.node_sdk())
            (folder / "package.json").write_text('{"type": "module"}\n')

    @property
    def flags(self) -> list[str]:
        return [f"--worker={file}" for file in self.files]

    def copy(self, *names: str) -> None:
        for name in names:
            shutil.copy(PROGRAMS / name, self.folder)

    def edit(self, name: str, replacements: dict[str, str]) -> None:
        file = self.folder / name
        text = file.read_text()
        for old, new in replacements.items():
            assert text.count(old) == 1, f"{name} must contain this once: {old}"
            text = text.replace(old, new)
        file.write_text(text)

    def write_proto(self) -> None:
        run(self.afdg, "proto", *self.files)

    def try_to_write_proto(self) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.afdg, "proto", *self.files], capture_output=True, text=True)

    def descriptors(self, examples: Sequence[str] = ()) -> DescriptorPool:
        """Compiles its .proto files and those of examples with gRPC's own tools, into a new pool."""
        folders = [self.proto, *(ROOT / "examples" / name / "proto" for name in examples)]
        files = [file for folder in folders for file in folder.rglob("*.proto")]
        output = self.folder.with_suffix(".binpb")
        options = [f"--proto_path={folder}" for folder in [*folders, ROOT / "proto"]]
        options += ["--include_imports", f"--descriptor_set_out={output}"]
        run(sys.executable, "-m", "grpc_tools.protoc", *options, *files)
        pool = DescriptorPool()
        for file in descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file:
            pool.Add(file)
        return pool
