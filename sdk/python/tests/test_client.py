"""Both clients against `afdg dev`."""

import asyncio
import dataclasses
import json
import math
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from agents import Echo, Tally

import afdg
from afdg._test_process import find_program


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    folder = tmp_path_factory.mktemp("grid")
    ready = folder / "ready.json"
    command = [find_program(), "dev", Path(__file__).with_name("agents.py"), "--proto", folder / "proto"]
    command += ["--listen", "127.0.0.1:0", "--ready-file", ready, "--until-stdin-closes", "--workers", "1"]
    environment = {**os.environ, "AFDG_PYTHON": sys.executable}
    with subprocess.Popen(command, stdin=subprocess.PIPE, env=environment) as grid:
        deadline = time.monotonic() + 120
        while not ready.exists():
            assert grid.poll() is None and time.monotonic() < deadline, "the grid has not started"
            time.sleep(0.02)
        yield json.loads(ready.read_text())["http"]


@pytest.fixture
def client(url):
    with afdg.Client(url, metadata={"Trace": "of the client"}) as client:
        yield client


def test_all_types_survive_json(client, everything):
    assert client.call(Echo.at("ann").echo(everything)) == everything
    plain = dataclasses.replace(everything, ratios=[math.nan], anything=None, maybe=0, data=b"", extra={})
    echoed = client.call(Echo.at("ann").echo(plain))
    assert math.isnan(echoed.ratios[0])
    assert dataclasses.replace(echoed, ratios=plain.ratios) == plain


def test_keys_and_metadata_arrive_unchanged(client):
    echo = Echo.at("a/b 100% ü?")
    assert client.call(echo.who(), max_staleness=5) == ["a/b 100% ü?", "of the client"]
    assert client.call(echo.who(), metadata={"trace": "of the call"})[1] == "of the call"


def test_an_idempotency_key_prevents_a_second_effect(client):
    add = Tally.at("once").add
    assert [client.call(add(5), idempotency_key="order-1") for _ in range(2)] == [5, 5]
    assert client.call(add(5)) == 10
    with pytest.raises(afdg.GridError) as raised:
        client.call(add(6), idempotency_key="order-1")
    error = raised.value
    assert (error.reason, error.code, error.is_outcome_unknown) == ("ID_REUSED", 6, False)


def test_a_refusal_has_its_details(client):
    with pytest.raises(afdg.Refused) as raised:
        client.call(Tally.at("poor").add(-3))
    error = raised.value
    assert (error.reason, error.message, error.metadata["missing"]) == ("SHORT", "too little", "3")


def test_a_send_is_found_by_its_id_and_by_its_key(client):
    add = Tally.at("sent").add
    message_id = client.send(add(4), delay=0.05, idempotency_key="gift")
    assert client.attach(add, message_id=message_id) == client.attach(add, idempotency_key="gift") == 4


def test_a_stream_continues_after_a_cursor_and_ends(client):
    tally = Tally.at("followed ü")
    client.call(tally.add(1))
    with client.follow(tally.watch(until=3)) as stream:
        assert next(stream) == 1
    client.call(tally.add(1))
    client.send(tally.add(1), delay=0.05)
    assert list(client.follow(tally.watch(until=3), cursor=stream.cursor)) == [2, 3]
    with pytest.raises(afdg.Refused, match="CURSOR_OUT_OF_RANGE"):
        next(client.follow(tally.watch(until=9), cursor="8"))


def test_promises_are_completed_and_rejected(client):
    tally = Tally.at("promised/ü")
    with client.follow(tally.watch_promises()) as promises:
        first = client.send(tally.approve())
        promise = next(promises)
        with pytest.raises(afdg.GridError, match="REQUEST_MALFORMED"):
            client.complete(promise, {"x": "seven"})
        client.complete(promise, {"x": 7})
        assert client.attach(tally.approve, message_id=first) == 7
        with ThreadPoolExecutor() as threads:
            second = threads.submit(client.call, tally.approve())
            client.reject(next(promises), 'not "now"')
            assert 'not "now"' in second.exception().message


def test_the_async_client_makes_concurrent_calls_and_follows(url):
    tally = Tally.at("async")

    async def main():
        async with afdg.AsyncClient(url) as client, client.follow(tally.watch(until=21)) as stream:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(stream), 0.05)
            totals = await asyncio.gather(*(client.call(tally.add(1)) for _ in range(20)))
            assert sorted(totals) == list(range(1, 21))
            assert await client.attach(tally.add, message_id=await client.send(tally.add(1))) == 21
            assert [total async for total in stream] == list(range(1, 22))

    asyncio.run(main())
