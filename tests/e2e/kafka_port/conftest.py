"""The stock clients of all tests."""

import pytest

from kafka_port import software
from support import tools


@pytest.fixture(autouse=True)
def libraries(full: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Installs the clients for Java and Node. The full form has the Java client 4."""
    monkeypatch.setenv("CLASSPATH", software.class_path(tools.kafka_4() if full else tools.kafka_3()))
    monkeypatch.setenv("NODE_PATH", str(software.node_clients()))
