"""Random models with their values, and an agent type that takes a value through all that encodes it."""

import contextlib
import copy
import dataclasses
import enum
import functools
import itertools
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NotRequired
from uuid import UUID

import msgspec
import pydantic
from hypothesis import strategies as st
from typing_extensions import TypedDict

import afdg

INTEGERS = st.integers(-(2**63), 2**63 - 1)
ZONES = st.integers(-1439, 1439).map(lambda minutes: timezone(timedelta(minutes=minutes)))
FLAVORS = ["dataclass", "model", "pydantic_dataclass", "struct", "dict", "tuple"]
TEXT, INTEGER, LIST, MAP = (frozenset([sort]) for sort in ["text", "integer", "list", "map"])
_numbers = itertools.count()


class Color(enum.Enum):
    RED = "red"
    NONE = ""


class Level(enum.IntEnum):
    LOW = 0
    HIGH = 7


class Kind(NamedTuple):
    annotation: Any
    values: st.SearchStrategy
    default: Any
    # A union can have only one member of each of these sorts.
    sorts: frozenset = frozenset()


KEYS = [Kind(str, st.text(max_size=5), "x", TEXT), Kind(int, INTEGERS, 5, INTEGER)]
HASHABLE = [
    *KEYS,
    Kind(bool, st.booleans(), True),
    Kind(bytes, st.binary(max_size=5), b"x"),
    Kind(UUID, st.uuids(), UUID(int=1)),
    Kind(date, st.dates(), date(2020, 2, 29)),
    Kind(Color, st.sampled_from(Color), Color.RED),
    Kind(Level, st.sampled_from(Level), Level.HIGH),
    Kind(Literal["a", "b"], st.sampled_from("ab"), "b"),
]
LEAVES = [
    *HASHABLE,
    Kind(float, st.floats(), 1.5),
    Kind(Decimal, st.decimals(allow_nan=False, allow_infinity=False), Decimal("1.10")),
    Kind(
        datetime,
        st.datetimes(datetime(2, 1, 1), datetime(9998, 1, 1), timezones=ZONES),
        datetime(2020, 1, 1, tzinfo=UTC),
    ),
    Kind(time, st.times(), time(12)),
    Kind(timedelta, st.timedeltas(timedelta(days=-99999), timedelta(days=99999)), timedelta(1)),
    Kind(pydantic.PositiveInt, st.integers(1, 2**63 - 1), 1, INTEGER),
    Kind(Annotated[str, pydantic.Field(max_length=3)], st.text(max_size=3), "x", TEXT),
    Kind(pydantic.SecretStr, st.text(max_size=5).map(pydantic.SecretStr), pydantic.SecretStr("x"), TEXT),
]


def random_kind(random, depth=3):
    """Tries again if pydantic itself refuses a class, such as a model with a Struct in it."""
    while True:
        with contextlib.suppress(pydantic.PydanticSchemaGenerationError):
            return _kind(random, depth)


def _kind(random, depth):
    shape = random.randrange(12) if depth else 0
    if shape < 2:
        return random.choice(LEAVES)
    if shape == 2:
        item = random.choice(HASHABLE)
        return Kind(set[item.annotation], st.sets(item.values, max_size=3), {item.default}, LIST)
    if shape > 8:
        return _structure(random, depth)
    part = random_kind(random, depth - 1)
    annotation, values, default, sorts = part
    if shape == 3:
        return Kind(list[annotation], st.lists(values, max_size=3), [default], LIST)
    if shape == 4:
        key = random.choice(KEYS)
        entries = st.dictionaries(key.values, values, max_size=3)
        return Kind(dict[key.annotation, annotation], entries, {key.default: default}, MAP)
    if shape == 5:
        return Kind(annotation | None, st.none() | values, random.choice([None, default]), sorts)
    if shape == 6:
        other = random_kind(random, depth - 1)
        if sorts & other.sorts:
            return part
        return Kind(annotation | other.annotation, values | other.values, default, sorts | other.sorts)
    if shape == 7:
        return Kind(tuple[annotation, ...], st.lists(values, max_size=3).map(tuple), (default,), LIST)
    root = _published(type(_name(), (pydantic.RootModel[annotation],), {"__module__": __name__}))
    return Kind(root, values.map(root), root(default))


def _structure(random, depth):
    flavor, name = random.choice(FLAVORS), _name()
    names = random.sample(["a", "type", "value", "big_number", "camelCase", "kind"], random.randint(1, 3))
    fields = {own: random_kind(random, depth - 1) for own in names}
    optional = names[random.randint(0, len(names)) :] if flavor != "tuple" else []

    def declared(field, required):
        for own, kind in fields.items():
            default = field(default_factory=functools.partial(copy.deepcopy, kind.default))
            yield own, kind.annotation, default if own in optional else required()

    if flavor == "model":
        definitions = {own: (hint, field) for own, hint, field in declared(pydantic.Field, pydantic.Field)}
        cls = pydantic.create_model(name, **definitions)
    elif flavor == "struct":
        cls = msgspec.defstruct(name, list(declared(msgspec.field, msgspec.field)))
    elif flavor == "tuple":
        cls = NamedTuple(name, [(own, kind.annotation) for own, kind in fields.items()])
    elif flavor == "dict":
        hints = {own: kind.annotation for own, kind in fields.items()}
        cls = TypedDict(name, hints | {own: NotRequired[hints[own]] for own in optional})
    else:
        cls = dataclasses.make_dataclass(name, declared(dataclasses.field, dataclasses.field))
        cls = pydantic.dataclasses.dataclass(cls) if flavor == "pydantic_dataclass" else cls
    given = st.fixed_dictionaries(
        {own: kind.values for own, kind in fields.items() if own not in optional},
        optional={own: fields[own].values for own in optional},
    )
    default = cls(**{own: kind.default for own, kind in fields.items()})
    return Kind(_published(cls), given.map(lambda values: cls(**values)), default)


def _name():
    return f"Model{next(_numbers)}"


def _published(cls):
    """The result of an action names its class."""
    cls.__module__, globals()[cls.__name__] = __name__, cls
    return cls


def exact(value):
    """Returns data that is equal only for equal values of the same classes. A time is its instant."""
    cls = type(value)
    if isinstance(value, pydantic.BaseModel) or dataclasses.is_dataclass(value):
        return cls, exact(vars(value))
    if isinstance(value, msgspec.Struct):
        return cls, exact(msgspec.structs.asdict(value))
    if isinstance(value, dict):
        return {key: exact(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return cls, list(map(exact, value))
    if isinstance(value, set):
        return set(map(exact, value))
    if isinstance(value, pydantic.SecretStr):
        return cls, value.get_secret_value()
    if isinstance(value, float | Decimal):
        # As in Rust, protobuf has no bytes for -0.0.
        return cls, repr(value + 0.0 if cls is float else value)
    return cls, value


def relay_of(name, annotation):
    """Returns an agent type. Its method `read` returns what `put` has got, once for each place."""
    event = dataclasses.make_dataclass(_name(), [("value", annotation)])
    state = dataclasses.make_dataclass(
        _name(), [("seen", list[annotation], dataclasses.field(default_factory=list))]
    )

    def apply(current: state, new: event) -> None:
        current.seen.append(new.value)

    @afdg.agent(name)
    class Relay(afdg.Agent):
        items = afdg.List(annotation)
        history = afdg.Events(state, apply)

        @afdg.method
        async def put(self, value: annotation) -> annotation:
            self.items.push(value)
            self.items.push(await self.ctx.run("untyped", lambda: value))
            self.items.push(await self.ctx.run("typed", lambda: value, returns=annotation))
            await self.history.emit(event(value))
            return value

        @afdg.method(read_only=True)
        async def read(self) -> list[annotation]:
            return [*await self.items.range(), *(await self.history.state()).seen]

    return Relay


def check_relay(call, agent, value):
    assert exact(call(agent.put(value))) == exact(value)
    assert exact(call(agent.read())) == exact([value] * 4)
