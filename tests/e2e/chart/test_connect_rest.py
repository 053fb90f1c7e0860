"""The REST port of real Connect workers, started with the chart's files and commands."""

import json
import subprocess

import pytest
from connect_cases import CONFIGS
from connect_cases.commands import curl
from connect_cases.files import Files
from connect_cases.ports import free_port
from connect_cases.supervisor import Supervisor, environment
from connect_cases.workers import JAVA_OPTIONS, MAIN_CLASS

from chart.connect import documents
from support import basic_auth
from support.chart import WITHOUT_TLS
from support.grid import Grid
from support.manifests import pod_spec

pytestmark = pytest.mark.usefixtures("helm")

# So long that `base64` wraps its line.
TOKEN = "a:=%s'\"$#" + "x" * 60
USER = f"connect:{TOKEN}"
CONNECTORS = ["file-source", "file-sink"]


@pytest.fixture
def kafka_home(scratch):
    (scratch / "libs").mkdir()
    for jar in basic_auth.connect_jars():
        (scratch / "libs" / jar.name).symlink_to(jar)
    return scratch


@pytest.mark.release
def test_only_callers_with_the_token_control_the_workers(afdg, kafka_home, scratch):
    with Grid(afdg, tls=False, kafka=True) as grid, Supervisor(scratch) as supervisor:
        files = Files(scratch)
        variables = files.variables() | {"KAFKA_HOME": str(kafka_home), "KAFKA_OPTS": " ".join(JAVA_OPTIONS)}
        properties = {"bootstrap.servers": grid.broker, "plugin.discovery": "service_load"}
        connect = {"properties": properties, "pluginPath": ""}
        own = ["java", *JAVA_OPTIONS, "-cp", f"{kafka_home}/libs/*", MAIN_CLASS]
        own.append("/etc/connect/worker.properties")
        leader = Worker(scratch / "leader", connect)
        follower = Worker(scratch / "follower", connect | {"command": own})

        for worker in [leader, follower]:
            # A secret that was made from a file often ends with a newline.
            supervisor.start(worker.name, worker.command, variables | pod_variables(TOKEN + "\n"))
            supervisor.wait(f"the {worker.name} is healthy", lambda worker=worker: worker.probe(TOKEN + "\n"))
            assert not worker.probe("wrong")
            for path in ["", "health", "connectors", "admin/loggers"]:
                statuses = [worker.request("GET", path, user)[0] for user in [None, "connect:", USER]]
                assert statuses == [401, 401, 200], path

        def create(name, user, query=""):
            file = f"@{CONFIGS}/connectors/{name}.json"
            return follower.request("PUT", f"connectors/{name}/config{query}", user, file)[0]

        assert create("file-source", None) == 401
        # Only the leader creates connectors.
        assert create("file-source", USER, "?forward=false") == 409
        for name in CONNECTORS:
            supervisor.wait(f"{name} is created", lambda name=name: create(name, USER) in (200, 201))

        def has_connector_with_task(worker):
            status, text = worker.request("GET", "connectors?expand=status", USER)
            states = [one["status"] for one in json.loads(text).values()] if status == 200 else []
            return any(one["tasks"] and one["connector"]["worker_id"] == worker.address for one in states)

        # The follower sends its connector's tasks to the leader without a password, but with a signature.
        supervisor.wait("the follower's connector has a task", lambda: has_connector_with_task(follower))
        for method, path in [("POST", "tasks"), ("PUT", "fence")]:
            status, text = leader.request(method, f"connectors/file-source/{path}", None, "[]")
            assert status == 400 and "missing required signature" in text, text

        supervisor.kill(follower.name)
        assert not follower.probe(TOKEN)


@pytest.mark.parametrize("token", ["", "\n", " ", "a\\b", "a\nb"])
def test_a_worker_refuses_a_token_that_java_would_read_differently(scratch, token):
    worker = Worker(scratch / "worker", {"command": ["true"]})
    done = subprocess.run(worker.command, env=pod_variables(token), capture_output=True, text=True)
    assert done.returncode == 1 and "correct its secret" in done.stderr


def pod_variables(token):
    return environment({"WORKER_HOST": "127.0.0.1", "REST_TOKEN": token})


class Worker:
    """The chart's container, with a folder instead of its volumes, and a free port on loopback."""

    def __init__(self, folder, connect):
        self.name, self._folder, self._port = folder.name, folder, free_port()
        self.address = f"127.0.0.1:{self._port}"
        found = documents(connect, **WITHOUT_TLS)
        folder.mkdir()
        for name, text in found["ConfigMap", "afdg-connect"]["data"].items():
            (folder / name).write_text(self._relocate(text))
        [container] = pod_spec(found["Deployment", "afdg-connect"])["containers"]
        self.command = [self._relocate(part) for part in container["command"]]
        self._probe = [self._relocate(part) for part in container["readinessProbe"]["exec"]["command"]]

    def probe(self, token):
        return subprocess.run(self._probe, env=pod_variables(token), capture_output=True).returncode == 0

    def request(self, method, path, user, body=None):
        """Returns the status and the body of the response."""
        options = ["--request", method, "--write-out", "\n%{http_code}"]
        options += ["--user", user] if user else []
        options += ["--header", "Content-Type: application/json", "--data", body] if body else []
        done = subprocess.run(curl(*options, f"http://{self.address}/{path}"), capture_output=True, text=True)
        text, _, status = done.stdout.rpartition("\n")
        return int(status), text

    def _relocate(self, text):
        for old, new in {
            "/tmp/rest-users": f"{self._folder}/rest-users",
            "/etc/connect": str(self._folder),
            "http://:8083": f"http://{self.address}",
            "127.0.0.1/8083": f"127.0.0.1/{self._port}",
        }.items():
            text = text.replace(old, new)
        return text
