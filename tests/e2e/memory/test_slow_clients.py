"""An extension with the chart's memory survives slow clients on all ports at once."""

import contextlib
import json
import re
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import httpx
import pytest
import yaml
from confluent_kafka import Producer

from memory import slow_clients
from memory.slow_clients import CUSTOMER, KEY, MIB, READ, SHOW, SUMMARY, TEXT_BYTES, TOPIC
from support import kafka_wire, wire
from support.chart import CHART
from support.grid import REASON, Grid
from support.waiting import SECONDS_MAX

TEXT = TEXT_BYTES * "x"
ORIGIN = "http://localhost"
POOLS = {"grpc", "http", "kafka", "console", "streams"}


@pytest.mark.release
def test_an_extension_with_the_memory_of_the_chart_survives_slow_clients_on_all_ports(afdg: Path) -> None:
    limit_mib = chart_limit_mib()
    options = {"kafka": True, "console": True, "http_origins": [ORIGIN], "node_flags": ["--example=tickets"]}
    grid = Grid(afdg, tls=False, regions=1, replicas=1, pause_seconds=0.2, **options)
    # As in the chart.
    grid.commands["extension"][:0] = ["env", f"AFDG_MEMORY_BYTES={limit_mib * MIB}"]
    with grid, contextlib.ExitStack() as stack:
        store_large_data(grid)
        with ThreadPoolExecutor(len(slow_clients.ALL)) as threads:
            floods = [
                threads.submit(start, grid, stack.enter_context(contextlib.ExitStack()))
                for start in slow_clients.ALL
            ]
        for flood in floods:
            flood.result()
        grid.wait(
            "no call is in flight", lambda: not grid.metrics("extension")["afdg_extension_in_flight_messages"]
        )
        assert peak_mib(grid) < limit_mib
        used, limits = (pools(grid, f"afdg_extension_pool_{name}") for name in ["bytes", "limit_bytes"])
        print(f"MiB in the pools: {used} of {limits}")
        assert limits.keys() == POOLS and sum(limits.values()) < limit_mib

        # The slow clients have not disconnected.
        for client in [grpc_client, http_client, console_client, kafka_client]:
            wait_until_served(grid, client)
        print(f"peak of the extension: {peak_mib(grid)} MiB")
        assert peak_mib(grid) < limit_mib

        stack.close()
        grid.wait("the pools are empty", lambda: not any(pools(grid, "afdg_extension_pool_bytes").values()))
        grid.check_logs()


def test_an_extension_with_too_little_memory_does_not_start(afdg: Path, scratch: Path) -> None:
    file = scratch / "extension.toml"
    file.write_text(f'listen = "127.0.0.1:0"\nmemory_bytes = {512 * MIB - 1}\n')
    command = [afdg, "server", "extension", "--config", file]
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX)
    assert done.returncode != 0 and re.search(r"memory_bytes.*at least 536870912", done.stderr, re.S), done


def chart_limit_mib() -> int:
    limit = yaml.safe_load((CHART / "values.yaml").read_text())["extension"]["resources"]["limits"]["memory"]
    return int(limit.removesuffix("Gi")) * 1_024


def peak_mib(grid: Grid) -> int:
    status = Path(f"/proc/{grid.running['extension'].pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) // 1_024


def pools(grid: Grid, metric: str) -> dict[str, float]:
    """Returns the MiB of each pool."""
    series = [(name.split('"'), value) for name, value in grid.metrics("extension").items()]
    return {parts[1]: value / MIB for parts, value in series if parts[0] == f"{metric}{{pool="}


def store_large_data(grid: Grid) -> None:
    grid.wait_for_newest_format()
    total = {"total": [{"cents": 1, "first_date": TEXT, "last_date": ""}]}
    # Quotes have twice the size in JSON.
    purchase = {"date": TEXT_BYTES * '"', "amount_cents": 1}
    agents = {f"{CUSTOMER}/{number}": total for number in range(8)} | {
        f"{CUSTOMER}/{KEY}": total | {"purchases": 4 * [purchase]},
        f"{SHOW}/{KEY}": {"changes": 12 * [{"number": 1, "state": TEXT, "booking": ""}]},
    }
    file = grid.folder / "agents.jsonl"
    file.write_text("".join(f"{json.dumps({'agent': a, 'entities': e})}\n" for a, e in agents.items()))
    grid.output("agent", "import", file, "--line-mib-max=64", REASON)
    grid.output("topic", "create", TOPIC, "--partitions=1", REASON)
    for _ in range(8):
        produce(grid)


def wait_until_served(grid: Grid, client: Callable[[Grid], None]) -> None:
    """Repeats a client as long as the extension tells it to."""

    def is_served() -> bool:
        try:
            client(grid)
        except grpc.RpcError as error:
            assert error.code() in (grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.UNAVAILABLE), error
            return False
        except httpx.HTTPStatusError as error:
            assert error.response.status_code in (429, 503), error.response.text
            return False
        return True

    grid.wait(f"{client.__name__} is served", is_served)


# Each of these clients has a large request and a large response.


def grpc_client(grid: Grid) -> None:
    with slow_clients.open_channel(grid) as channel:
        # The message has no field 15.
        request = wire.protobuf((1, KEY), (15, 4 * TEXT))
        assert TEXT.encode() in channel.unary_unary(SUMMARY)(request, timeout=SECONDS_MAX)
        response = slow_clients.topics_pb2_grpc.TopicsStub(channel).Read(READ, timeout=SECONDS_MAX)
        assert response.records[0].value == TEXT.encode()


def http_client(grid: Grid) -> None:
    body = json.dumps({"customer": KEY}).ljust(8 * MIB)
    assert post(grid.http["extension"], SUMMARY, body)["firstDate"] == TEXT


def console_client(grid: Grid) -> None:
    body = json.dumps({"partition": {"topic": TOPIC}, "bytes_max": 4 * MIB}).ljust(MIB // 2)
    assert len(post(grid.console["extension"], "/api/afdg.v1.Topics/Read", body)["records"]) == 4


def kafka_client(grid: Grid) -> None:
    produce(grid)
    with kafka_wire.Connection(grid.broker) as connection:
        assert kafka_wire.values(connection.fetch(TOPIC, [0])[0])[0] == TEXT.encode()


def post(address: str, path: str, body: str) -> dict:
    headers = {"Content-Type": "application/json", "Origin": ORIGIN, "Host": "localhost"}
    url = f"http://{address}{path}"
    response = httpx.post(url, content=body, headers=headers, timeout=SECONDS_MAX, trust_env=False)
    return response.raise_for_status().json()


def produce(grid: Grid) -> None:
    errors = []
    producer = Producer({"bootstrap.servers": grid.broker, "message.max.bytes": 2 * MIB})
    producer.produce(TOPIC, TEXT, on_delivery=lambda error, _: errors.append(error))
    producer.flush(SECONDS_MAX)
    assert errors == [None]
