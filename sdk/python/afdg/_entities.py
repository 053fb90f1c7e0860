"""Entities: an agent's own data, declared as attributes of its class."""

from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, NoReturn, Self, TypeVar, overload

from . import _arguments
from ._codec import CODEC_ERRORS, Codec
from ._errors import DeclarationError, ItemUnreadable, ItemUnwritable
from ._run import Run, active

if TYPE_CHECKING:
    from ._agent import Agent

T = TypeVar("T")

NO_DEFAULT: Any = object()


class Items:
    """The type and the default of a member's values. All bound copies of the member share it."""

    def __init__(self, codec: Codec[Any], default: Any = NO_DEFAULT) -> None:
        self.codec = codec
        self._default = default

    @cached_property
    def default(self) -> bytes | None:
        """The default as a payload, so that each reader gets a copy of its own."""
        if self._default is NO_DEFAULT or self._default is None:
            return None
        try:
            return self.codec.encode_unchecked(self._default)
        except CODEC_ERRORS as error:
            raise DeclarationError(f"{self.codec.place}: the default does not fit: {error}") from None


class Member:
    """An attribute of an agent type. Reading it returns a copy that is bound to a run or a reference."""

    __slots__ = ("_is_family", "_items", "_key", "_owner")

    def __init__(self, annotation: Any, key: str | None = None, default: Any = NO_DEFAULT) -> None:
        self._items = Items(Codec(annotation, type(self).__name__), default)
        self._key = "" if key is None else _arguments.text(key, "the key")
        self._is_family = self._key.endswith("*")
        self._owner: Any = None
        if key is not None and (not key or "*" in key[:-1]):
            raise DeclarationError(f"a key must not be empty, and can have '*' only at its end; got {key!r}")

    def __set_name__(self, cls: type, name: str) -> None:
        self._key = self._key or name
        self._items.codec.place = f"{cls.__name__}.{name}"

    def __get__(self, instance: "Agent | None", cls: type | None = None) -> Self:
        return self if instance is None else self._bound(instance.ctx._run)

    def __set__(self, instance: "Agent", value: NoReturn) -> None:
        place = self._items.codec.place
        raise AttributeError(f"assigning to {place} would store nothing; use its methods, such as set(value)")

    def at(self, suffix: str) -> Self:
        """Returns one member of a family: `orders.at("17")` has the key `order/17` if `key="order/*"`."""
        member = self._bound(self._owner)
        member._key, member._is_family = self._prefix() + _arguments.text(suffix, "the suffix"), False
        return member

    @classmethod
    def _undeclared(cls, run: Run, key: str, items: Items) -> Self:
        member = object.__new__(cls)
        member._items, member._owner, member._is_family = items, run, False
        member._key = _arguments.text(key, "the key")
        return member

    def _bound(self, owner: object) -> Self:
        member = object.__new__(type(self))
        member._items, member._key, member._is_family = self._items, self._key, self._is_family
        member._owner = owner
        return member

    def _check(self) -> None:
        self._items.codec.decode  # noqa: B018
        self._items.default  # noqa: B018

    def _active(self) -> Run:
        if self._is_family:
            raise TypeError(f"'{self._key}' is a family; select one of its members with .at(suffix)")
        return active(self._owner)

    def _prefix(self) -> str:
        if not self._is_family:
            raise TypeError(f"'{self._key}' is no family; declare it with key=\"{self._key}/*\"")
        return self._key[:-1]

    def _encode(self, value: Any) -> bytes:
        try:
            return self._items.codec.encode(value)
        except CODEC_ERRORS as error:
            raise ItemUnwritable(f"a value of '{self._key}' can't be stored: {error}") from None


class Entity(Member):
    """A list of items under one key. A single value is a list of one item."""

    __slots__ = ()

    async def keys(self) -> list[str]:
        """Returns the sorted suffixes of a family's entities that have items."""
        prefix = self._prefix()
        return [key[len(prefix) :] for key in await active(self._owner).ask(["entities", prefix])]

    def clear(self) -> None:
        """Removes all items. The cost does not depend on their number."""
        self._change("clear")

    def _change(self, name: str, *arguments: Any) -> None:
        run = self._active()
        run.operations.append([name, self._key, *arguments])
        if self._key in run.values:
            run.values[self._key] = arguments[0] if name == "replace" else False

    def _decode(self, payload: bytes, index: int) -> Any:
        try:
            return self._items.codec.decode(payload)
        except CODEC_ERRORS as error:
            raise ItemUnreadable(f"item {index} of entity '{self._key}' can't be decoded: {error}") from None


class Value(Entity, Generic[T]):
    """A single value: `balance = afdg.Value(int, default=0)`. The key defaults to the attribute's name."""

    __slots__ = ()

    @overload
    def __init__(self, type: type[T], *, default: T, key: str | None = None) -> None: ...
    @overload
    def __init__(self: "Value[T | None]", type: type[T], *, key: str | None = None) -> None: ...
    @overload
    def __init__(self: "Value[Any]", type: object, *, default: Any = ..., key: str | None = None) -> None: ...
    def __init__(self, type: Any, *, default: Any = NO_DEFAULT, key: str | None = None) -> None:
        super().__init__(type, key, default)

    async def get(self) -> T:
        """Returns a copy of the value, or else the default or `None`. Store a changed copy with `set`."""
        run = self._active()
        payload = run.values.get(self._key, False)
        if payload is False:
            payload = await run.ask(["get", self._key, 0])
        elif not run.is_alone():
            await run.pass_round()
        return self._or_default(payload)

    def set(self, value: T) -> None:
        self._change("replace", self._encode(value))

    def _or_default(self, payload: bytes | None) -> T:
        payload = payload or self._items.default
        value: Any = None if payload is None else self._decode(payload, 0)
        return value  # type: ignore[no-any-return]


class List(Entity, Generic[T]):
    """A list of any length, whose items are read and written one by one: `notes = afdg.List(str)`."""

    __slots__ = ()

    @overload
    def __init__(self, type: type[T], *, key: str | None = None) -> None: ...
    @overload
    def __init__(self: "List[Any]", type: object, *, key: str | None = None) -> None: ...
    def __init__(self, type: Any, *, key: str | None = None) -> None:
        super().__init__(type, key)

    async def len(self) -> int:
        length: int = await self._active().ask(["len", self._key])
        return length

    async def get(self, index: int) -> T | None:
        """Returns an item, or `None` if there is none. A negative index counts from the end."""
        if index < 0 and (index := index + await self.len()) < 0:
            return None
        payload = await self._active().ask(["get", self._key, _arguments.count(index, "the index")])
        return None if payload is None else self._decode(payload, index)

    async def range(self, start: int = 0, end: int | None = None) -> list[T]:
        """Returns the items that the slice `[start:end]` would. Read a long list in parts."""
        if start < 0 or (end is not None and end < 0):
            start, end, _ = slice(start, end).indices(await self.len())
        start, end = bounds(start, end)
        payloads = await self._active().ask(["range", self._key, start, end])
        return [self._decode(payload, index) for index, payload in enumerate(payloads, start)]

    def push(self, item: T) -> None:
        self._change("push", self._encode(item))

    def set(self, index: int, item: T) -> None:
        """Replaces an item. If there is none, the turn ends with the refusal `INDEX_OUT_OF_RANGE`."""
        self._change("set", _arguments.count(index, "the index"), self._encode(item))

    def truncate(self, length: int) -> None:
        """Keeps the first `length` items."""
        self._change("truncate", _arguments.count(length, "the length"))


def bounds(start: int, end: int | None) -> tuple[int, int]:
    start = _arguments.count(start, "the start")
    return start, _arguments.INTEGER_MAX if end is None else max(start, _arguments.count(end, "the end"))
