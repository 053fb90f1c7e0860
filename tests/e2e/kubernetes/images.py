"""Writes container images in the format of `docker save`, from programs of this machine."""

import hashlib
import json
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
from pathlib import Path

from support import basic_auth, tools

PAUSE = "registry.example.com/pause:1"
KCAT = "registry.example.com/kcat:1"
CONNECT = "registry.example.com/connect:1"
# The name in the docs.
AFDG_REPOSITORY = "registry.example.com/afdg"
USER = 65532


def write_pause(archive: Path) -> None:
    """Writes the image whose process holds a pod's namespaces."""
    _write(archive, PAUSE, _of_machine("sleep"), ["sleep", "infinity"])


def write_afdg(archive: Path, program: Path, tag: str) -> None:
    """Writes an image like that of deploy/Dockerfile, with only the tools that disturb.sh needs."""
    with tempfile.TemporaryDirectory() as work:
        stripped = Path(work, "afdg")
        subprocess.run(["strip", "-o", stripped, program], check=True)
        programs = {"usr/local/bin/afdg": stripped} | _of_machine("sh", "sleep", "date")
        _write(archive, f"{AFDG_REPOSITORY}:{tag}", programs, ["/usr/local/bin/afdg"])


def write_project(archive: Path, program: Path, project: Path, name: str) -> None:
    """Writes an image like that of a Python project's Dockerfile."""
    entry_point = re.findall(r"^ENTRYPOINT (.*)", (project / "Dockerfile").read_text(), re.MULTILINE)[-1]
    _write_with_python(archive, program, name, json.loads(entry_point), project)


def write_apps(archive: Path, program: Path, name: str) -> None:
    """Writes an image like the target `apps` of deploy/Dockerfile, without Node."""
    stage = (tools.ROOT / "deploy/Dockerfile").read_text().partition(" AS apps\n")[2]
    _write_with_python(archive, program, name, json.loads(re.findall(r"ENTRYPOINT (.*)", stage)[0]))


def _write_with_python(
    archive: Path, program: Path, name: str, entry_point: list[str], project: Path | None = None
) -> None:
    """The image has this Python and the checkout's SDK."""
    standard = Path(sysconfig.get_path("stdlib"))
    home = f"usr/local/lib/{standard.name}"
    folders = {
        home: standard,
        f"{home}/site-packages/afdg": tools.ROOT / "sdk/python/afdg",
        f"{home}/site-packages/msgspec": Path(sysconfig.get_path("platlib"), "msgspec"),
    } | ({"project": project} if project else {})
    omitted = {"site-packages", "test", "idlelib", "vendor"}
    data = {
        f"{target}/{file.relative_to(folder)}": file
        for target, folder in folders.items()
        for part in folder.iterdir()
        if part.name not in omitted and not part.name.startswith("config-")
        for file in [part, *part.rglob("*")]
        if file.is_file() and ".opt-" not in file.name
    }
    for module in [file for file in data.values() if file.suffix == ".so"]:
        data |= _libraries_of(module, "")
    with tempfile.TemporaryDirectory() as work:
        stripped = Path(work, "afdg")
        subprocess.run(["strip", "-o", stripped, program], check=True)
        programs = {"usr/local/bin/afdg": stripped, "usr/local/bin/python3": Path(sys.executable).resolve()}
        start = "/project" if project else "/var/lib/afdg"
        _write(archive, name, programs | _of_machine("sh", "getconf"), entry_point, data=data, start=start)


def write_kcat(archive: Path) -> None:
    root = tools.kcat()
    programs = {"bin/kcat": root / "usr/bin/kcat"} | _of_machine("sleep")
    _write(archive, KCAT, programs, ["kcat"], libraries=":".join(map(str, root.glob("usr/lib/*"))))


def write_connect(archive: Path) -> None:
    """Writes an image with the layout of Apache Kafka's, from this machine's Java and the tests' jars."""
    jars = {f"opt/kafka/libs/{jar.name}": jar for jar in basic_auth.connect_jars()}
    home = Path(shutil.which("java") or "java").resolve().parents[1]
    # Some of Debian's links lead to optional packages.
    files = [file for part in ["conf", "lib"] for file in (home / part).rglob("*") if file.is_file()]
    # The image's PATH has /usr/local/bin, and Java finds its files beside that.
    java = {f"usr/local/{file.relative_to(home)}": file for file in files}
    programs = {"usr/local/bin/java": home / "bin/java"} | _of_machine("sh", "bash", "base64")
    for library in ["server/libjvm.so", "libzip.so"]:
        java |= _libraries_of(home / "lib" / library, "")
    _write(archive, CONNECT, programs, ["sh"], data=jars | java)


def _of_machine(*names: str) -> dict[str, Path]:
    return {f"bin/{name}": Path(shutil.which(name) or name) for name in names}


def _write(
    archive: Path,
    name: str,
    programs: dict[str, Path],
    entry_point: list[str],
    libraries: str = "",
    data: dict[str, Path] | None = None,
    start: str = "/var/lib/afdg",
) -> None:
    """Writes an image with one layer. `programs` and `data` are by their paths in the image."""
    files = programs | (data or {})
    for program in programs.values():
        files |= _libraries_of(program, libraries)
    with tempfile.TemporaryDirectory() as work:
        layer = Path(work, "layer.tar")
        with tarfile.open(layer, "w", dereference=True) as tar:
            for path, source in files.items():
                tar.add(source, path)
            folder = tarfile.TarInfo("var/lib/afdg")
            folder.type, folder.mode, folder.uid, folder.gid = tarfile.DIRTYPE, 0o750, USER, USER
            tar.addfile(folder)
        with layer.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        config = {
            "os": "linux",
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
            "config": {
                "User": f"{USER}:{USER}",
                "WorkingDir": start,
                "Env": ["PATH=/usr/local/bin:/bin"],
                "Entrypoint": entry_point,
            },
        }
        Path(work, "config.json").write_text(json.dumps(config))
        manifest = {"Config": "config.json", "RepoTags": [name], "Layers": [layer.name]}
        Path(work, "manifest.json").write_text(json.dumps([manifest]))
        with tarfile.open(archive, "w") as tar:
            for part in Path(work).iterdir():
                tar.add(part, part.name)


def _libraries_of(program: Path, search_path: str) -> dict[str, Path]:
    """Returns the shared libraries and the loader of a program, by their paths in an image."""
    command = ["env", f"LD_LIBRARY_PATH={search_path}", "ldd", str(program)]
    output = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    found = re.findall(r"^\s*(?:(\S+) => )?(/\S+) \(", output, re.MULTILINE)
    return {f"lib/{name}" if name else path.lstrip("/"): Path(path) for name, path in found}
