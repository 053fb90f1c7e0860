"""Clients that were generated from the .proto files of a release still work."""

import json
import shutil

import pytest

from compatibility.programs import execute
from support.tools import ROOT

# The strictest rules: generated code must still compile, too.
CONFIG = json.dumps({"version": "v2", "breaking": {"use": ["FILE"]}})


@pytest.fixture
def breaking(buf, release, tmp_path):
    released = tmp_path / "released"
    release.protos.unpack(released)
    return lambda protos: execute(buf, "breaking", protos, "--against", released, "--config", CONFIG)


def test_no_change_breaks_a_client(breaking):
    done = breaking(ROOT / "proto")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("file", ["options.proto", "v1/grid.proto", "admin/v1/admin.proto"])
def test_a_renumbered_field_is_found(breaking, tmp_path, file):
    protos = shutil.copytree(ROOT / "proto", tmp_path / "changed")
    changed = protos / "afdg" / file
    changed.write_text(changed.read_text().replace(" = 2;", " = 999;"))
    done = breaking(protos)
    assert done.returncode != 0 and 'Previously present field "2"' in done.stdout, done
