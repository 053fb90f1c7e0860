"""The command of docs/topics/connect.md, as a user runs it. `kafka_port` tests Connect under faults."""

import json
import os
import re
import signal
import subprocess

import psutil
import pytest
from connect_cases import CONFIGS

from support import tools
from support.processes import is_alive
from support.waiting import wait_until

START_SECONDS_MAX = 600
# The line that follows a suggested command, and how often.
NEWS = {"file": ("  hello\n", 1), "databases": ('insert   {"id": 4, "item": "glue", "cents": 250}', 2)}


@pytest.mark.parametrize("file", sorted(CONFIGS.glob("connectors/**/*.json")), ids=lambda file: file.stem)
def test_a_connector_has_no_secret_in_its_file(file):
    config = json.loads(file.read_text())
    assert "connector.class" in config
    for name, value in config.items():
        assert value.startswith("${env:") or not re.search("password|secret", name), name


def test_a_missing_program_is_reported():
    environment = os.environ | {"AFDG_PROGRAM": "/no/afdg"}
    done = subprocess.run([CONFIGS / "run", "file"], env=environment, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (1, "error: AFDG_PROGRAM is /no/afdg, which is not a program\n")


@pytest.mark.long
@pytest.mark.parametrize("case", NEWS)
def test_a_case_runs_on_loopback_until_ctrl_c(afdg, tmp_path_factory, case):
    log = tmp_path_factory.mktemp(case) / "output"
    environment = os.environ | {"AFDG_PROGRAM": str(afdg), "AFDG_CONNECT_CACHE": str(tools.CACHE)}
    with log.open("w") as output:
        process = psutil.Popen([CONFIGS / "run", case], env=environment, stdout=output, stderr=output)

    def wait_for_output(text, count=1):
        def has_text():
            assert process.poll() is None, log.read_text()
            return log.read_text().count(text) >= count

        wait_until(f"the output has {text}", has_text, START_SECONDS_MAX)

    try:
        wait_for_output("expand=status")
        folder, suggestions = re.search(r"The logs are in (\S+)\.\n(.*)", log.read_text(), re.DOTALL).groups()
        for command in re.findall(r"^  \$ (.*)", suggestions, re.MULTILINE):
            subprocess.run(command, shell=True, check=True)
        wait_for_output(*NEWS[case])

        servers = {child.pid: child for child in process.children(recursive=True)}
        sockets = [one for one in psutil.net_connections("tcp") if one.pid in servers]
        hosts = {one.laddr.ip.removeprefix("::ffff:") for one in sockets if one.status == psutil.CONN_LISTEN}
        assert hosts == {"127.0.0.1"}
    finally:
        process.send_signal(signal.SIGINT)
        exit_code = process.wait(START_SECONDS_MAX)
        print(log.read_text())
    assert exit_code == 0
    wait_until("all servers have ended", lambda: not any(map(is_alive, servers.values())))
    assert not os.path.exists(folder)
