"""A field that has its default from the class is written like any other."""

import json
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from afdg._codec import Codec
from afdg._plain import encode, to_json


@dataclass(frozen=True)
class Fee:
    cents: int
    currency: str = "EUR"


@dataclass
class Paid:
    kind: str = field(default="paid", init=False)


@dataclass
class Dated:
    at: datetime
    fee: Fee


class Bill(msgspec.Struct, frozen=True, rename="upper"):
    fees: dict[str, list[Fee | None]]


OLD, NEW = {"cents": 5}, {"cents": 5, "currency": "EUR"}
TIME = datetime(2027, 1, 1, tzinfo=UTC).isoformat().replace("+00:00", "Z")
CASES = [
    (Fee, OLD, NEW),
    (list[Fee], [OLD], [NEW]),
    (frozenset[Fee], [OLD], [NEW]),
    (Bill, {"FEES": {"a": [OLD, None]}}, {"FEES": {"a": [NEW, None]}}),
    (Dated, {"at": TIME, "fee": OLD}, {"at": TIME, "fee": NEW}),
    (Paid, {}, {"kind": "paid"}),
]


@pytest.mark.parametrize(("annotation", "old", "new"), CASES)
def test_an_item_without_a_new_field_is_passed_on_with_it(annotation, old, new):
    value = Codec(annotation, "here").decode(encode(old))
    for usage in ["item", "event", "response"]:
        assert msgspec.msgpack.decode(Codec(annotation, "here", usage).encode(value)) == new, usage
    assert json.loads(to_json(value)) == new
    assert msgspec.msgpack.decode(Codec(Any, "here", "response").encode({"any": value})) == {"any": new}


@pytest.mark.parametrize(("annotation", "old", "_"), CASES)
def test_a_request_keeps_the_bytes_whose_digest_a_journal_may_have(annotation, old, _):
    value = Codec(annotation, "here").decode(encode(old))
    Codec(annotation, "here").encode(value)
    assert Codec(annotation, "here", "request").encode(value) == encode(old)
