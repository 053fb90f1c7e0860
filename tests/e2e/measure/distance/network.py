"""Three hosts in network namespaces, with a delay between them."""

import contextlib
import ctypes
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support.waiting import wait_until

# The address of this process, from which no packet is delayed.
OWN_HOST = "10.9.0.4"
HOSTS = ["10.9.0.1", "10.9.0.2", "10.9.0.3"]
CLONE_NEWNET = 0x4000_0000


def leave_machine_network() -> None:
    """Moves this thread, and the processes that it starts later, into a new network namespace."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise SystemExit(f"error: a network namespace needs root: {os.strerror(ctypes.get_errno())}")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextlib.contextmanager
def distant_hosts(delay_us: int) -> Iterator[list[list[str]]]:
    """Yields the words that run a command on each of the `HOSTS`. `delay_us` applies in each direction."""
    with contextlib.ExitStack() as stack:

        def start(*command: str | Path, **options: Any) -> subprocess.Popen[bytes]:
            process = stack.enter_context(subprocess.Popen(command, **options))
            stack.callback(process.kill)
            return process

        program = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "switch"
        source = Path(__file__).with_name("switch.c")
        subprocess.run(["cc", "-O2", "-Wall", "-Werror", "-o", program, source], check=True)
        # A real switch does not wait for a processor either.
        switch = start("chrt", "--fifo", "1", program, str(delay_us), stdout=subprocess.PIPE)
        assert switch.stdout and switch.stdout.readline(), "the switch has not started"
        connect([], "port0", OWN_HOST)
        prefixes = []
        for number, host in enumerate(HOSTS, 1):
            holder = start("unshare", "--net", "sleep", "infinity").pid
            wait_until("the namespace exists", lambda pid=holder: namespace_of(pid) != namespace_of("self"))
            subprocess.run(["ip", "link", "set", f"port{number}", "netns", str(holder)], check=True)
            prefixes.append(["nsenter", f"--target={holder}", "--net"])
            connect(prefixes[-1], f"port{number}", host)
        yield prefixes


def namespace_of(process: int | str) -> str:
    return os.readlink(f"/proc/{process}/ns/net")


def connect(prefix: list[str], port: str, host: str) -> None:
    for command in ["link set lo up", f"address add {host}/24 dev {port}", f"link set {port} mtu 9000 up"]:
        subprocess.run([*prefix, "ip", *command.split()], check=True)
