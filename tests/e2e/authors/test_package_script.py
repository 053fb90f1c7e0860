"""What `sdk/package` makes of unusual programs. test_packages.py installs the packages of the real one."""

import base64
import csv
import hashlib
import json
import re
import runpy
import struct
import subprocess
import tarfile
import tomllib
import zipfile

import pytest
from connect_cases.commands import run

from support.tools import ROOT

SCRIPT = ROOT / "sdk/package"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def compile_program(folder, answer=f"afdg {VERSION}", *options):
    source = f'#include <stdio.h>\nint main() {{ return puts("{answer}") < 0; }}'
    run("cc", "-xc", "-", "-o", folder / "program", *options, stdin=source)
    return folder / "program"


def test_the_wheel_has_the_programs_glibc_and_a_complete_record(scratch):
    program = compile_program(scratch)
    # Programs lose their mode in the artifacts of workflows.
    program.chmod(0o644)
    path = run(SCRIPT, "--afdg", program, "--out", scratch / "new/out", "--only=python").strip()
    minors = re.findall(r"Name: GLIBC_2\.(\d+)", run("readelf", "--version-info", program))
    assert f"-manylinux_2_{max(17, *map(int, minors))}_" in path
    with zipfile.ZipFile(path) as wheel:
        rows = list(csv.reader(wheel.read(f"afdg-{VERSION}.dist-info/RECORD").decode().splitlines()))
        assert [name for name, _, _ in rows] == wheel.namelist()
        for name, digest, size in rows[:-1]:
            content = wheel.read(name)
            expected = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
            assert (digest, int(size)) == (f"sha256={expected}", len(content))
        assert {"afdg/py.typed", f"afdg-{VERSION}.dist-info/licenses/LICENSE"} <= set(wheel.namelist())


@pytest.mark.release
def test_only_archives_for_the_registry_name_the_programs_packages(scratch):
    def manifest(*options):
        run(SCRIPT, "--afdg", compile_program(scratch), "--out", scratch, *options)
        with tarfile.open(scratch / f"afdg-{VERSION}.tgz") as archive:
            return json.load(archive.extractfile("package/package.json"))

    files, registry = manifest(), manifest("--for-registry")
    assert files["private"] and "afdg-" not in json.dumps(files)
    assert "private" not in registry
    workflow = (ROOT / ".github/workflows/release.yml").read_text()
    platforms = re.findall(r"\{platform: ([\w-]+)", workflow)
    assert registry["optionalDependencies"] == {f"afdg-{platform}": VERSION for platform in platforms}


@pytest.mark.parametrize(
    ("cpu", "command", "node", "tag"),
    [
        (0x0100_000C, struct.pack("<6I", 0x32, 24, 1, 0x0B_0000, 0x0F_0000, 0), "arm64", "11_0_arm64"),
        (0x0100_000C, struct.pack("<6I", 0x32, 24, 1, 0x0D_0300, 0x0F_0000, 0), "arm64", "14_0_arm64"),
        (0x0100_0007, struct.pack("<4I", 0x24, 16, 0x0A_0C00, 0x0F_0000), "x64", "10_12_x86_64"),
    ],
    ids=["macOS 11", "macOS 13.3", "macOS 10.12"],
)
def test_a_mach_o_header_gives_the_oldest_macos(cpu, command, node, tag):
    uuid = struct.pack("<II16x", 0x1B, 24)
    header = struct.pack("<8I", 0xFEED_FACF, cpu, 0, 2, 2, len(uuid + command), 0, 0)
    platform = runpy.run_path(str(SCRIPT))["platform_of"](header + uuid + command)
    assert (platform.os, platform.cpu, platform.wheel_tag) == ("darwin", node, f"macosx_{tag}")


def test_unsuitable_programs_get_advice_and_no_packages(scratch):
    def refusal(program):
        command = [SCRIPT, "--afdg", program, "--out", scratch / "out"]
        done = subprocess.run(command, capture_output=True, text=True)
        assert done.returncode == 1 and done.stderr.startswith("error: "), done.stderr
        assert not (scratch / "out").exists()
        return done.stderr

    assert "cargo build --release" in refusal(scratch / "missing")
    assert "not a native program" in refusal(SCRIPT)
    assert "prints 'other 1.0'" in refusal(compile_program(scratch, "other 1.0"))
    assert "but the program has 0.0.9" in refusal(compile_program(scratch, "afdg 0.0.9"))
    assert "does not use glibc" in refusal(compile_program(scratch, "", "-static"))
    assert "needs libresolv" in refusal(compile_program(scratch, "", "-Wl,--no-as-needed", "-lresolv"))
    program = compile_program(scratch)
    program.write_bytes(program.read_bytes()[:4096])
    assert "truncated" in refusal(program)
