"""The cleanup that follows each test."""

import subprocess

import psutil
import pytest

from support.processes import no_survivors


def test_a_failure_kills_daemons_and_spares_earlier_processes():
    earlier = subprocess.Popen(["sleep", "600"])
    with pytest.raises(TimeoutError), no_survivors():
        # The daemon has its own session, and its parent exits at once.
        daemon = int(subprocess.check_output("setsid sleep 600 >/dev/null & echo $!", shell=True))
        assert psutil.pid_exists(daemon)
        raise TimeoutError
    assert not psutil.pid_exists(daemon)
    assert earlier.poll() is None
