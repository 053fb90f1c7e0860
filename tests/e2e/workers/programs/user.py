"""Uses the typed client. The test answers each line that this prints. user.ts does the same."""

import asyncio
import itertools
import os
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal

import hypothesis
import pytest
from billing import Billing, Profile
from hypothesis import strategies as st
from models import check_relay
from relays import KINDS, RELAYS

import afdg

ENDPOINTS = sys.argv[1:]
TLS = ssl.create_default_context(cafile=os.environ["NODE_EXTRA_CA_CERTS"])
KEYS = map(str, itertools.count())


def ask(what):
    print(what, flush=True)
    return input()


TOKEN = ask("token")
client = afdg.Client(ENDPOINTS, tls=TLS, token=TOKEN, timeout=120)


@hypothesis.seed(1)
@hypothesis.settings(
    max_examples=4, database=None, deadline=None, suppress_health_check=list(hypothesis.HealthCheck)
)
@hypothesis.given(st.data())
def check_values(data):
    for kind, relay in zip(KINDS, RELAYS, strict=True):
        check_relay(client.call, relay.at(next(KEYS)), data.draw(kind.values))


def check_refusals():
    with pytest.raises(afdg.Refused, match="a note needs a text"):
        client.call(Billing.at("ann").note(""))
    with pytest.raises(afdg.GridError) as raised:
        afdg.Client(ENDPOINTS, tls=TLS, token="wrong").call(Billing.at("ann").note("x"))
    assert raised.value.reason == "NOT_AUTHENTICATED"


def check_partial_changes():
    ann = Billing.at("ann")
    client.call(ann.update(Profile(name="Ann", roles=["admin"], phone="5")))
    assert client.call(ann.update(Profile(name="A"))) == Profile(name="A", roles=["admin"], phone="5")
    assert client.call(ann.update(Profile(roles=[], phone=None))) == Profile(name="A")


async def check_searches():
    for key, owed in [("a", "9.50"), ("b", "1000"), ("ab", "1E+3")]:
        client.call(Billing.at(key).owe(Decimal(owed), "2027-01-01T12:00:00+05:00"))
    conditions = [("debt.owed", ">", Decimal(100)), ("debt.due", "=", datetime(2027, 1, 1, 7, tzinfo=UTC))]
    assert sorted(client.find(Billing, *conditions)) == ["ab", "b"]
    async with afdg.AsyncClient(ENDPOINTS, tls=TLS, token=TOKEN) as other:
        assert [key async for key in other.find(Billing, *conditions, key_prefix="a")] == ["ab"]


def check_stream(fault):
    """Each note arrives once, although the fault happens while notes are written."""
    agent, texts = Billing.at(fault), [str(number) for number in range(40)]
    client.call(agent.note("first"))
    tokens = itertools.chain([ask("expiring token") if fault == "expire" else TOKEN], itertools.repeat(TOKEN))
    stream = afdg.Client(ENDPOINTS, tls=TLS, token=lambda: next(tokens)).follow(agent.watch())
    assert next(iter(stream)) == "first"
    with ThreadPoolExecutor(8) as pool:
        read = pool.submit(list, itertools.islice(stream, len(texts) + 1))
        written = pool.map(lambda text: client.call(agent.note(text)), texts)
        ask(fault)
        list(written)
        client.call(agent.note("last"))
        assert sorted(read.result()) == sorted([*texts, "last"])
    assert client.call(agent.get_notes()) == ["first", *read.result()]


check_values()
check_refusals()
check_partial_changes()
asyncio.run(check_searches())
check_stream("expire")
check_stream("kill")
