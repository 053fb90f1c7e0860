"""Topics with unmodified Kafka software. Each part gets a grid of its own."""

import pytest
import tools
from check_kafka import FULL_SECONDS_MAX, PARTS

# The slowest parts are the last in the list, and should start first.
each_part = pytest.mark.parametrize("part", list(reversed(PARTS)))


@pytest.fixture
def software(request, part):
    """Installs what the part needs before its time limit starts."""
    tools.kafka_4() if request.node.get_closest_marker("long") else tools.kafka_3()
    if part == "connect":
        tools.postgres()


@each_part
def test_short_form(check, afdg, software, part):
    check("check_kafka.py", "--afdg", afdg, part)


@each_part
@pytest.mark.long
@pytest.mark.timeout(FULL_SECONDS_MAX + 300, func_only=True)
def test_full_form(check, afdg, software, part):
    check("check_kafka.py", "--afdg", afdg, "--full", part)
