"""Three nodes of Restate and one service, on the loopback address."""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path

from support import tools
from support.ports import free_address
from support.waiting import wait_until

NODES = 3
# Restate calls no outside service with these.
VARIABLES = {
    "DO_NOT_TRACK": "1",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_REGION": "none",
    "AWS_ACCESS_KEY_ID": "none",
    "AWS_SECRET_ACCESS_KEY": "none",
}
# Logging each invocation would slow it down.
QUIET = {"RESTATE_LOGGING": "WARN", "RUST_LOG": "warn"}


@contextlib.contextmanager
def restate_cluster(service: Path) -> Iterator[list[str]]:
    """Runs the service and a cluster, and yields the addresses for clients.

    The settings are the defaults, except that a record needs two of the three nodes.
    """
    packages = tools.restate()
    [server] = packages.glob("@restatedev/restate-server-*/bin/restate-server")
    peers, clients, admins = ([free_address() for _ in range(NODES)] for _ in range(3))
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        log = stack.enter_context((folder / "log").open("a"))
        variables = {"PATH": os.environ["PATH"], "HOME": str(folder)} | VARIABLES | QUIET

        def start(*command: str | Path) -> None:
            process = subprocess.Popen(command, cwd=folder, env=variables, stdout=log, stderr=log)
            stack.enter_context(process)
            stack.callback(process.kill)

        (folder / "node_modules").symlink_to(packages)
        address = free_address()
        start("node", shutil.copy(service, folder), address.partition(":")[2])
        for index in range(NODES):
            (file := folder / f"{index}.toml").write_text(
                _settings(index, peers, clients[index], admins[index])
            )
            start(server, "--config-file", file)
        try:
            wait_until(
                "Restate knows the service",
                lambda: _post(f"{admins[0]}/deployments", uri=f"http://{address}"),
            )
            for client in clients:
                wait_until(
                    "Restate is ready", lambda at=client: _post(f"{at}/Booking/{at}/approve", value="")
                )
            yield clients
        except (TimeoutError, subprocess.CalledProcessError) as error:
            error.add_note((folder / "log").read_text()[-2_000:])
            raise


def _settings(index: int, peers: Sequence[str], client: str, admin: str) -> str:
    return f"""
        node-name = "node-{index}"
        listen-mode = "tcp"
        bind-address = "{peers[index]}"
        advertised-address = "http://{peers[index]}"
        auto-provision = {json.dumps(index == 0)}
        default-replication = 2
        disable-telemetry = true
        metadata-client.addresses = {json.dumps([f"http://{peer}" for peer in peers])}
        ingress.bind-address = "{client}"
        admin.bind-address = "{admin}"
    """


def _post(target: str, **fields: str) -> bool:
    body, headers = json.dumps(fields).encode(), {"content-type": "application/json"}
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        direct.open(urllib.request.Request(f"http://{target}", body, headers), timeout=10).close()
    except OSError:
        return False
    return True
