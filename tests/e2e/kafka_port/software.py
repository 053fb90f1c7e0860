"""Installs the stock Kafka software that requirements.txt and support/tools.py lack."""

import hashlib
import sys
from pathlib import Path

from support import tools

NODE_VERSIONS = {"kafkajs": "2.2.4", "@platformatic/kafka": "2.20.0"}
# These options shorten the start of short-lived programs.
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx768m"]


def class_path(jars: Path) -> str:
    """Returns a class path with these jars, and with the classes of this folder."""
    sources = sorted(Path(__file__).parent.glob("*.java"))
    digest = hashlib.sha256(b"".join([bytes(jars), *(file.read_bytes() for file in sources)])).hexdigest()

    def fill(folder: Path) -> None:
        options = ["-proc:none", *(f"-J{option}" for option in JVM_OPTIONS)]
        tools.run("javac", *options, "-d", folder, "-cp", f"{jars}/*", *sources)

    return f"{jars}/*:{tools.install_once(f'java-clients-{digest[:12]}', fill)}"


def node_clients():
    """Returns a folder `node_modules` with kafkajs and @platformatic/kafka."""
    packages = [f"{name}@{version}" for name, version in NODE_VERSIONS.items()]
    return tools.npm_packages("-".join(["node-kafka", *NODE_VERSIONS.values()]), *packages)


def stream_processor(name):
    """Returns the Python of an environment with tables/NAME.txt, which conflicts with requirements.txt."""
    requirements = Path(__file__).with_name("tables") / f"{name}.txt"
    digest = hashlib.sha256(sys.version.encode() + requirements.read_bytes()).hexdigest()

    def fill(folder):
        tools.run(sys.executable, "-m", "venv", "--without-pip", folder)
        pip = [sys.executable, "-m", "pip", "--python", folder / "bin/python"]
        tools.run(*pip, "install", "--quiet", "--disable-pip-version-check", "--requirement", requirements)

    return tools.install_once(f"{name}-{digest[:12]}", fill) / "bin/python"
