"""The project that `afdg new` creates."""

import os
import sys

import pytest


@pytest.mark.project
@pytest.mark.timeout(2_400, func_only=True)
def test_a_new_project_goes_from_tests_to_production(check, afdg, helm, author_env):
    environment = author_env | {name: os.environ[name] for name in ["PATH", "TMPDIR"]}
    check("check_project.py", "--afdg", afdg, "--python", sys.executable, env=environment)
