"""Runs the services of a project's Compose file as processes, because the tests have no Docker engine."""

import json
import os
import re
import signal
import subprocess
from pathlib import Path
from typing import Any

from connect_cases.commands import run

from support import tools
from support.waiting import SECONDS_MAX, wait_until


def read_model(project: Path) -> Any:
    """Returns the file as Compose understands it, with its anchors and variables resolved."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("AFDG_")}
    return json.loads(run(tools.docker_compose(), "config", "--format=json", cwd=project, env=env))


def stage_of(project: Path, target: str | None) -> str:
    """Returns the instructions of a stage of the Dockerfile. `None` selects the last one."""
    stages = re.split(r"^FROM ", (project / "Dockerfile").read_text(), flags=re.MULTILINE)
    return next(stage for stage in reversed(stages) if not target or f" AS {target}\n" in stage)


class Compose:
    """Each service has a loopback address in place of its name, and a folder in place of its file system."""

    def __init__(self, project: Path, host: str, path: str):
        """The published ports are on `host`. The images' programs are found in `path`."""
        self._project = project
        self._host = host
        self._path = path
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def run(self, command: str) -> None:
        """Carries out the arguments of `docker compose`."""
        verb, *words = command.split()
        model = read_model(self._project)
        names = [word for word in words if not word.startswith("--")] or list(model["services"])
        self._stop(names, signal.SIGKILL if verb == "kill" else signal.SIGTERM)
        if verb in ["up", "start"]:
            for name in names:
                self._start(model, name)
        else:
            assert verb in ["kill", "down"], command
        if "--wait" in words:
            extension = model["services"]["extension"]
            _, *check = extension["healthcheck"]["test"]
            env = extension["environment"] | {"PATH": self._path, "AFDG_ENDPOINT": f"{self._host}:7400"}
            wait_until("the extension is healthy", lambda: subprocess.run(check, env=env).returncode == 0)

    def _stop(self, names: list[str], how: signal.Signals) -> None:
        running = [self._processes.pop(name) for name in names if name in self._processes]
        for process in running:
            process.send_signal(how)
        for process in running:
            assert process.wait(SECONDS_MAX) in [0, -signal.SIGKILL]

    def _start(self, model: Any, name: str) -> None:
        service, root = model["services"][name], self._project.with_name("containers") / name
        # The extension comes first, so it gets the address of the published ports.
        others = sorted(model["services"], key=lambda one: one != "extension")
        addresses = {one: f"{self._host.removesuffix('.1')}.{n}" for n, one in enumerate(others, 1)}

        def local(text: str) -> str:
            text = text.replace("0.0.0.0", addresses[name]).replace("127.0.0.1", self._host)
            text = re.sub(r"[\w-]+(?=:7[13]00)", lambda host: addresses.get(host[0], host[0]), text)
            return re.sub(r'(^|")/', rf"\1{root}/", text)

        root.mkdir(parents=True, exist_ok=True)
        for config in service["configs"]:
            assert config["mode"] == "0444", "the server's user might not be able to read it"
            Path(local(config["target"])).write_text(local(model["configs"][config["source"]]["content"]))
        stage = stage_of(self._project, service["build"].get("target"))
        for volume in service.get("volumes", []):
            assert f"--owner=65532 --group=65532 {volume['target']}\n" in stage, "it would belong to root"
        for port in service.get("ports", []):
            assert (port["host_ip"], port["published"]) == ("127.0.0.1", str(port["target"]))
        [entry_point] = re.findall(r"^ENTRYPOINT (.*)", stage, re.MULTILINE)
        env = {variable: local(value) for variable, value in service["environment"].items()}
        self._processes[name] = subprocess.Popen(
            [*json.loads(entry_point), *map(local, service["command"])],
            cwd=self._project,
            env=env | {"PATH": self._path},
            stdin=subprocess.DEVNULL,
        )
