"""Installs the stock Kafka software that requirements.txt and tools.py lack."""

import hashlib
import sys
from pathlib import Path

from support import tools

# Both run on Node 20.19.4 and later.
NODE_VERSIONS = {"kafkajs": "2.2.4", "@platformatic/kafka": "1.35.0"}


def node_clients():
    """Returns a folder `node_modules` with kafkajs and @platformatic/kafka."""
    packages = [f"{name}@{version}" for name, version in NODE_VERSIONS.items()]
    return tools._npm_packages("-".join(["node-kafka", *NODE_VERSIONS.values()]), *packages)


def stream_processor(name):
    """Returns the Python of an environment with tables/NAME.txt, which conflicts with requirements.txt."""
    requirements = Path(__file__).with_name("tables") / f"{name}.txt"
    digest = hashlib.sha256(sys.version.encode() + requirements.read_bytes()).hexdigest()

    def fill(folder):
        tools.run(sys.executable, "-m", "venv", "--without-pip", folder)
        pip = [sys.executable, "-m", "pip", "--python", folder / "bin/python"]
        tools.run(*pip, "install", "--quiet", "--disable-pip-version-check", "--requirement", requirements)

    return tools.install_once(f"{name}-{digest[:12]}", fill) / "bin/python"
