"""All parts have the program's version, which is the newest one of the changelog and of the releases."""

import json
import re
import subprocess
import tomllib

import yaml

from support.release import RELEASES
from support.tools import ROOT


def read(path):
    return (ROOT / path).read_text()


def test_all_parts_have_the_same_version(afdg):
    version = tomllib.loads(read("Cargo.toml"))["workspace"]["package"]["version"]
    assert subprocess.check_output([afdg, "--version"], text=True) == f"afdg {version}\n"
    chart = yaml.safe_load(read("deploy/helm/afdg/Chart.yaml"))
    assert chart["version"] == chart["appVersion"] == version
    assert tomllib.loads(read("sdk/python/pyproject.toml"))["project"]["version"] == version
    assert f'__version__ = "{version}"' in read("sdk/python/afdg/__init__.py")
    for file in ["package.json", "package-lock.json"]:
        assert json.loads(read(f"sdk/typescript/{file}"))["version"] == version
    assert f'"typescript {version}"' in read("sdk/typescript/src/runtime/catalog.ts")
    assert f"afdg:{version} " in read("docs/operate/kubernetes.md")

    rows = re.findall(
        r"^\| (\d+\.\d+\.\d+) \| (.*?) \|", read("docs/reference/compatibility.md"), re.MULTILINE
    )
    numbers = [number for number, _ in rows]
    assert numbers[-1] == version and len(set(numbers)) == len(numbers)
    assert re.findall(r"^## (.*)", read("CHANGELOG.md"), re.MULTILINE) == numbers[::-1]
    assert {f"`{folder.name}`" for folder in RELEASES.iterdir()} <= {commit for _, commit in rows}
