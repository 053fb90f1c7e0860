"""Upgrades and backups."""

import os

import pytest

from support import tools

# Includes a release build of the earlier commit.
FROM_RELEASE_SECONDS_MAX = 3_600


@pytest.fixture
def weed(monkeypatch):
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{tools.weed().parent}")


def test_a_backup_in_s3_is_restored(check, afdg, weed):
    check("check_backup.py", "--afdg", afdg)


def test_an_upgrade_from_the_previous_format_fails_no_call(check, afdg):
    check("check_upgrade.py", "--afdg", afdg)


@pytest.mark.long
@pytest.mark.timeout(FROM_RELEASE_SECONDS_MAX, func_only=True)
@pytest.mark.parametrize(
    ("commit", "command"),
    [
        ("596bf1a", "check_replacement.py"),
        ("7b29d74", "check_upgrade.py"),
        ("141487df", "check_upgrade.py"),
        # Not a release, but the last commit with format version 10.
        ("9ed9041c", "check_upgrade.py"),
    ],
)
def test_an_upgrade_from_a_release_loses_nothing(check, afdg, commit, command):
    check(*command.split(), "--afdg", afdg, "--earlier", commit)
