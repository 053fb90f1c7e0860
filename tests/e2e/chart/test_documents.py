"""The files in deploy/, without a container engine or a cluster."""

import subprocess

from support.tools import ROOT


def test_the_dockerfile_passes_hadolint():
    subprocess.run(["hadolint", "deploy/Dockerfile"], cwd=ROOT, check=True)


def test_the_chart_follows_the_schemas_and_rules(check, helm):
    check("check.py")


def test_the_rules_detect_defects_in_the_chart(check, helm):
    check("check_test.py")


def test_afdg_accepts_the_configurations_of_the_chart(check, helm, afdg):
    check("check_config.py", afdg)
