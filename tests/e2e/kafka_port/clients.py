"""Starts the processes of stock clients. The fixture `libraries` tells Java and Node where their code is."""

import itertools
import subprocess
import sys
from pathlib import Path

from kafka_port.software import JVM_OPTIONS
from support.waiting import SECONDS_MAX

HERE = Path(__file__).resolve().parent
NODE_LIBRARIES = ["kafkajs", "platformatic"]
NUMBERS = itertools.count()


def start_client(grid, library, verb, *arguments, through="extension", stdout=subprocess.PIPE):
    """Starts Client.java, client.py or a client for Node. `through` names one or more extensions."""
    program = [sys.executable, "-m", "kafka_port.client", library]
    if library in NODE_LIBRARIES:
        program = ["node", HERE / f"{library}_client.cjs"]
    if library == "java":
        program = java_command(grid, "Client")
    brokers = ",".join(grid.kafka[one] for one in through.split())
    command = [*program, verb, brokers, *map(str, arguments)]
    name = f"{library}-{verb}-{next(NUMBERS)}"
    return grid.spawn(name, command, stdin=subprocess.PIPE, stdout=stdout, cwd=HERE.parent)


def java_command(grid, main_class):
    """Native libraries are unpacked into the grid's folder."""
    return ["java", *JVM_OPTIONS, f"-Djava.io.tmpdir={grid.folder}", main_class]


def finish(client, seconds=SECONDS_MAX):
    """Closes the input of a client, which must then succeed, and returns its output."""
    output, _ = client.communicate(timeout=seconds)
    assert client.returncode == 0, f"{client.args} has exited with {client.returncode}"
    return output
