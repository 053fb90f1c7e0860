"""The style of the .proto files."""

import subprocess

from support.tools import ROOT


def test_the_protos_pass_buf_lint(buf):
    subprocess.run([buf, "lint"], cwd=ROOT / "proto", check=True)
