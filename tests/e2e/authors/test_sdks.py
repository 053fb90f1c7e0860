"""The tests that come with the SDKs and with the chat example. They use the program under test."""

import os
import shutil
import subprocess

import pytest

from support.sdks import TYPESCRIPT_SOURCE
from support.tools import ROOT


@pytest.fixture
def environment(afdg, scratch):
    own = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    caches = {"PYTHONDONTWRITEBYTECODE": "1", "HYPOTHESIS_STORAGE_DIRECTORY": str(scratch)}
    return own | caches | {"AFDG_PROGRAM": str(afdg)}


@pytest.mark.parametrize("folder", ["sdk/python", "examples/chat"])
def test_python(folder, python_sdk, environment):
    command = [python_sdk, "-m", "pytest", "--quiet", "-p", "no:cacheprovider"]
    subprocess.run(command, cwd=ROOT / folder, env=environment | {"AFDG_PYTHON": str(python_sdk)}, check=True)


def test_typescript(node_sdk, environment, scratch):
    # The tests build the SDK in its folder.
    copy = scratch / "sdk/typescript"
    shutil.copytree(TYPESCRIPT_SOURCE, copy, ignore=shutil.ignore_patterns("node_modules", "dist"))
    (copy / "node_modules").symlink_to(node_sdk)
    subprocess.run(["npm", "test"], cwd=copy, env=environment, check=True)
