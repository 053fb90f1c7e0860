"""Consumers decide where they start, how much they read and how long they wait."""

import json
import subprocess
import time

from kafka_port.clients import finish, start_client
from kafka_port.topics import create_topic, produce_all

COUNT = 1_000


def test_offset_time_maximum_and_wait_select_the_same_records_in_each_client(grid):
    create_topic(grid, "seek", "--partitions=1")
    first_ms = (int(time.time()) - 3_600) * 1_000
    times = [first_ms + 2_000 * offset for offset in range(COUNT + 1)]
    # Producers set the times, so they need not ascend.
    times[420], times[700] = times[460], times[5]
    records = [{"timestamp": ms, "key": f"k{n}", "value": f"v{n}"} for n, ms in enumerate(times)]
    lines = [f"{n},{ms},k{n},v{n}" for n, ms in enumerate(times)]
    assert not produce_all(
        grid, "seek", records[:COUNT], {"compression.type": "gzip", "batch.num.messages": 64}
    )
    clients = [start_client(grid, library, "read", "seek") for library in ["java", "kafka-python"]]
    # From where, the maximum, the wait in milliseconds, and the records to get.
    reads = [
        ("offset", 0, 3, 0, lines[:3]),
        ("offset", 101, 200, 0, lines[101:301]),
        ("offset", COUNT - 2, 10, 0, lines[COUNT - 2 : COUNT]),
        ("time", first_ms - 1_000, 1, 0, lines[:1]),
        ("time", times[300], 2, 0, lines[300:302]),
        ("time", times[300] + 1_000, 2, 0, lines[301:303]),
        ("time", times[455], 2, 0, lines[420:422]),
        ("time", times[COUNT], 5, 0, []),
        ("offset", COUNT, 1, 300, []),
        ("offset", COUNT, 1, 60_000, lines[COUNT:]),
    ]
    for *read, wanted in reads:
        command_line = start_command_line(grid, *read)
        for client in clients:
            print(*read, file=client.stdin, flush=True)
        for client in clients:
            assert client.stdout.readline() == "ready\n", client.args
        if lines[COUNT] in wanted:
            assert not produce_all(grid, "seek", records[COUNT:])
        got = [client.stdout.readline().split() for client in clients]
        printed = map(json.loads, finish(command_line).splitlines())
        got.append(["{offset},{time_ms},{key},{value}".format(**record) for record in printed])
        assert got == 3 * [wanted], (read, got)
    print(f"{len(reads)} reads agree in Java, kafka-python and afdg")


def start_command_line(grid, kind, start, records_max, wait_ms):
    if kind == "time":
        start = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start // 1_000))
    command = ["topic", "read", "seek", "--partition=0", f"--from={start}", f"--max={records_max}"]
    command += [f"--wait={wait_ms}ms"] if wait_ms else []
    return grid.spawn("afdg-read", grid.command(*command, "-ojson"), stdout=subprocess.PIPE)
