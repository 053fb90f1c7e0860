"""The hello that follows from declarations, and the messages for mistaken ones."""

import enum
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, NotRequired, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest

import afdg
from afdg._program import Program


class Color(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Opaque:
    pass


@dataclass
class Tree:
    """A node.

    It has children.
    """

    __afdg_name__ = "forest.v1.Tree"
    children: "list[Tree]" = field(default_factory=list)


def hello_of(*classes):
    return Program(classes).hello()


def taking(annotation):
    @afdg.agent("test.v1.Taker")
    class Taker(afdg.Agent):
        @afdg.method
        async def take(self, given: annotation) -> None: ...

    return Taker


def fields_of(cls):
    messages = hello_of(taking(cls))["messages"]
    message = messages[messages[0]["fields"][0]["type"]["message"]]
    return {field["name"]: (field["type"], field["absent"]) for field in message["fields"]}


def refuses(text):
    return pytest.raises(afdg.DeclarationError, match=re.escape(text))


@pytest.mark.parametrize(
    ("annotation", "kind"),
    [
        (UUID, "string"),
        (Decimal, "string"),
        (datetime, "time"),
        (Any, "json"),
        (Color, {"enum": ["red", "blue"]}),
        (Literal["a", "b"], {"enum": ["a", "b"]}),
        (Literal[1, 2], "int"),
        (Annotated[int, msgspec.Meta(ge=0)], "int"),
        (Sequence[bytes], {"list": "bytes"}),
        (tuple[float, ...], {"list": "float"}),
        (dict[int, bool], {"map": ["int", "bool"]}),
        (dict[str, Any], {"map": ["string", "json"]}),
        (list[dict[str, Any]], {"list": "json"}),
    ],
)
def test_a_type_has_its_kind(annotation, kind):
    assert hello_of(taking(annotation))["messages"][0]["fields"][0]["type"] == kind


def test_all_kinds_of_structures_have_the_same_fields():
    class Struct(msgspec.Struct):
        a: int
        b: int | None = None
        c: int = 5

    class Dict(TypedDict):
        a: int
        b: int | None
        c: NotRequired[int]

    class Model(pydantic.BaseModel):
        a: int
        b: int | None = None
        c: int = 5

    data = make_dataclass("Data", [("a", int), ("b", int | None, None), ("c", int, 5)])
    for cls in (Struct, Dict, Model, data):
        assert fields_of(cls) == {"a": ("int", "zero"), "b": ("int", "null"), "c": ("int", "omit")}


def test_a_message_can_contain_itself_and_keeps_its_name_and_docstring():
    tree = hello_of(taking(Tree))["messages"][1]
    assert (tree["name"], tree["doc"]) == ("forest.v1.Tree", "A node.\n\nIt has children.")
    assert tree["fields"][0]["type"] == {"list": {"message": 1}}


@pytest.mark.parametrize(
    ("declared", "text"),
    [
        ((Opaque,), "the type Opaque can't be encoded"),
        ((tuple[int, str],), "the type tuple has no form in protobuf"),
        ((dict[float, int],), "the keys of a dict must be str or int"),
        ((list[int] | set[str],), "two members of the union would both be named 'list'"),
    ],
)
def test_an_unsupported_field_is_named(declared, text):
    with refuses(f"take, parameter 'given', field 'Order.lines': {text}"):
        hello_of(taking(make_dataclass("Order", [("lines", *declared)])))


def test_mistaken_signatures_say_what_to_write():
    async def no_parameter_type(self, cents) -> None: ...
    async def no_result_type(self): ...
    async def variadic(self, *cents: int) -> None: ...
    async def unknown(self, order: "Missing") -> None: ...  # noqa: F821
    async def bare_stream(self) -> afdg.Updates: ...
    async def two_records(self, a: Tree, b: Tree) -> None: ...

    for function, options, text in [
        (no_parameter_type, {}, "annotate the parameter 'cents'"),
        (no_result_type, {}, "annotate the result"),
        (variadic, {}, "can't have *args"),
        (unknown, {}, "name 'Missing' is not defined"),
        (bare_stream, {}, "afdg.Updates[Change]"),
        (two_records, {"subscribe": "trees"}, "exactly one parameter"),
    ]:
        cls = type("Bad", (afdg.Agent,), {"go": afdg.method(**options)(function)})
        with refuses(text):
            hello_of(afdg.agent("test.v1.Bad")(cls))


def test_mistaken_decorators_say_what_to_write():
    with refuses("write 'async def'"):
        afdg.method(lambda self: None)
    with refuses('as in @afdg.agent("bank.v1.Wallet")'):
        afdg.agent(Opaque)
    with refuses("must derive from afdg.Agent"):
        afdg.agent("test.v1.Opaque")(Opaque)
    with refuses("'indexes' must be a list of str"):
        afdg.agent("test.v1.Indexed", indexes="total")
    with refuses("Opaque is no agent type"):
        hello_of(Opaque)
    with refuses("two classes host version 1 of test.v1.Taker"):
        hello_of(taking(int), taking(int))


@pytest.mark.parametrize(
    ("members", "text"),
    [
        ({"a": afdg.Value(Opaque)}, "Keeper.a: the type Opaque can't be encoded"),
        ({"a": afdg.Value(int, default="0")}, "Keeper.a: the default does not fit"),
        ({"a": afdg.Value(int), "b": afdg.List(int, key="a")}, "declares the entity 'a' twice"),
        ({"a": afdg.Events(Tree, lambda state, event: None)}, "must take the state and an annotated event"),
    ],
)
def test_mistaken_entities_are_named(members, text):
    with refuses(text):
        hello_of(type("Keeper", (taking(int),), members))


def test_a_reference_checks_its_arguments_at_once():
    taker = taking(int)
    with pytest.raises(TypeError, match=r"Expected `int`, got `str` - at `\$.given`"):
        taker.at("ann").take("5")
    with pytest.raises(TypeError, match="missing a required argument: 'given'"):
        taker.at("ann").take()
    with pytest.raises(TypeError, match="key must be a str, not int"):
        taker.at(17)
    with pytest.raises(AttributeError, match="has no @afdg.method 'give'; its methods are: take"):
        taker.at("ann").give()
