"""Topics with unmodified Kafka software. Each part gets a grid of its own."""

import pytest

from check_kafka import FULL_SECONDS_MAX, PARTS, SHORT_PARTS
from kafka_checks.restored_tables import PROCESSORS
from kafka_checks.software import node_clients, stream_processor
from support import cdnow, tools


def each_part(parts):
    # The slowest parts are the last in the list, and should start first.
    return pytest.mark.parametrize("part", list(reversed(parts)))


@pytest.fixture
def software(request, part):
    """Installs what the part needs before its time limit starts."""
    is_full = request.node.get_closest_marker("long")
    tools.kafka_4() if is_full else tools.kafka_3()
    if part in {"node", "recreated", "compaction", "refusals"}:
        node_clients()
    for name in PROCESSORS if part == "tables" else []:
        stream_processor(name)
    if part == "connect":
        tools.postgres()
        if is_full:
            tools.mariadb()
            tools.weed()


@each_part(SHORT_PARTS)
def test_short_form(check, afdg, software, part):
    check("check_kafka.py", "--afdg", afdg, part)


@each_part(PARTS)
@pytest.mark.long
@pytest.mark.timeout(FULL_SECONDS_MAX + 300, func_only=True)
def test_full_form(check, afdg, software, part):
    if part == "report" and not cdnow.is_given():
        pytest.skip(cdnow.MISSING)
    check("check_kafka.py", "--afdg", afdg, "--full", part)
