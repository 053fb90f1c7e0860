"""Agent types, references to their agents, and the calls that references create."""

import inspect
import re
import sys
import warnings
from collections.abc import Callable, Coroutine, Generator, Sequence
from dataclasses import KW_ONLY, asdict, dataclass
from typing import TYPE_CHECKING, Any, ClassVar, Self, TypeAlias, TypeVar, cast, is_typeddict

from . import _arguments
from ._arguments import Duration, duration_ms
from ._codec import CODEC_ERRORS
from ._entities import Member
from ._errors import DeclarationError, ItemUnreadable
from ._events import Events
from ._messages import Message, classes_of
from ._method import Method
from ._run import Run, running
from ._shapes import Shape

if TYPE_CHECKING:
    from ._context import Context

R = TypeVar("R")
A = TypeVar("A", bound="type[Agent]")

Call: TypeAlias = Coroutine[Any, Any, R]
"""The static type of `Wallet.at("ann").add(50)`: a message that is not sent yet, with the response `R`."""

DECLARED: list["AgentType"] = []
"""All agent types of this process, in the order of their declarations."""
_WARNED: dict[Any, Any] = {}


@dataclass(frozen=True)
class Topic:
    """A topic that the grid creates for an agent type, unless it exists."""

    name: str
    _: KW_ONLY
    partitions: int = 0
    compact: bool = False
    retain: str = ""
    """How long records are kept, such as `30d` or `forever`."""


class Agent:
    """The base of agent types. Each run of a handler has a new instance, so keep all data in entities."""

    ctx: "Context"
    __afdg_type__: ClassVar["AgentType"]

    @classmethod
    def at(cls, key: str) -> Self:
        """Returns a reference to the agent with this key. Its methods return calls, and run nothing."""
        return cast(Self, Reference(type_of(cls), _arguments.text(key, "an agent's key")))


def agent(
    name: str,
    *,
    version: int = 1,
    remote: bool = False,
    eager: bool = False,
    reentrant: bool = False,
    release_while_waiting: bool = False,
    expire_after: Duration | None = None,
    send_attempts_max: int = 0,
    send_retry_ms_min: int = 0,
    send_retry_ms_max: int = 0,
    topics: Sequence[Topic] = (),
    indexes: Sequence[str] = (),
    publishes: Sequence[type] = (),
    on_start: Callable[[], object] | None = None,
    on_stop: Callable[[], object] | None = None,
) -> Callable[[A], A]:
    """Declares a subclass of `Agent` as the agent type with this name, such as `bank.v1.Wallet`.

    A `remote` type is only called, and hosted by another program. An `eager` version runs once one replica
    hosts it. `publishes` lists the classes for `ctx.publish`. Each worker runs `on_start` before its first
    turn, and `on_stop` after its last one; both may be `async`. An agent whose data has not changed for
    `expire_after` is deleted. The other options are those of `afdg/options.proto`, where 0 means the default.
    """
    if not isinstance(name, str) or not re.fullmatch(r"[A-Za-z_]\w*(\.[A-Za-z_]\w*)+", name, re.ASCII):
        raise DeclarationError(
            f'an agent type needs a package and a name, as in @afdg.agent("bank.v1.Wallet"); got {name!r}'
        )
    for option, items, kind in (
        ("topics", topics, Topic),
        ("indexes", indexes, str),
        ("publishes", publishes, type),
    ):
        if not isinstance(items, list | tuple) or not all(isinstance(item, kind) for item in items):
            raise DeclarationError(f"{name}: '{option}' must be a list of {kind.__name__}; got {items!r}")
    for option, hook in (("on_start", on_start), ("on_stop", on_stop)):
        if hook is not None and (not callable(hook) or _is_generator(hook)):
            raise DeclarationError(f"{name}: '{option}' must be a function without 'yield'; got {hook!r}")
    if type(version) is not int or not 1 <= version < 2**32:
        raise DeclarationError(f"{name}: 'version' must be an integer from 1; got {version!r}")
    options = {
        "version": version,
        "eager": bool(eager),
        "reentrant": bool(reentrant),
        "releases": bool(release_while_waiting),
        "send_attempts_max": _arguments.count(send_attempts_max, "send_attempts_max", 2**32 - 1),
        "send_retry_ms_min": _arguments.count(send_retry_ms_min, "send_retry_ms_min", 2**32 - 1),
        "send_retry_ms_max": _arguments.count(send_retry_ms_max, "send_retry_ms_max", 2**32 - 1),
        "topics": [asdict(topic) for topic in topics],
        "indexes": list(indexes),
        "expire_after_ms": None if expire_after is None else duration_ms(expire_after, "'expire_after'"),
    }

    def declare(cls: A) -> A:
        if not (isinstance(cls, type) and issubclass(cls, Agent)):
            raise DeclarationError(f"the class of {name} must derive from afdg.Agent")
        cls.__afdg_type__ = AgentType(cls, name, options, publishes, is_remote=remote)
        cls.__afdg_type__.on_start, cls.__afdg_type__.on_stop = on_start, on_stop
        DECLARED.append(cls.__afdg_type__)
        return cls

    return declare


def _is_generator(function: Callable[..., object]) -> bool:
    function = inspect.unwrap(function)
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)


class AgentType:
    """The declaration of one version of an agent type."""

    on_start: Callable[[], object] | None = None
    on_stop: Callable[[], object] | None = None

    def __init__(
        self, cls: type[Agent], name: str, options: Shape, publishes: Sequence[type], *, is_remote: bool
    ) -> None:
        self.cls = cls
        self.name = name
        self.options = options
        self.is_remote = is_remote
        self.methods: dict[str, Method] = {}
        self._publishes = publishes
        for base in reversed(cls.__mro__):
            for attribute, value in vars(base).items():
                if "__afdg_options__" in getattr(value, "__dict__", ()):
                    self.methods[attribute] = Method(name, attribute, value, is_remote=is_remote)
        self.members = members_of(cls)
        for attribute in ("at", "ctx"):
            if attribute in self.methods or attribute in self.members:
                raise DeclarationError(f"{cls.__name__}.{attribute} hides that of afdg.Agent; rename it")
        for member in self.members.values():
            if isinstance(member, Events):
                member._belong_to(name)

    def published(self) -> list[Message]:
        place = f"'publishes' of {self.name}"
        if any(is_typeddict(cls) for cls in self._publishes):
            raise DeclarationError(f"{place}: a TypedDict has no class at run time; use a dataclass")
        return [Message(classes_of(cls, place)[0], place, "response") for cls in self._publishes]


def type_of(cls: Any) -> AgentType:
    found = getattr(cls, "__afdg_type__", None) if isinstance(cls, type) else None
    if not isinstance(found, AgentType):
        name = getattr(cls, "__name__", repr(cls))
        raise DeclarationError(f'{name} is no agent type; declare a class with @afdg.agent("PACKAGE.NAME")')
    return found


def members_of(cls: type) -> dict[str, Member]:
    """Returns the entities and promises that a class and its bases declare."""
    attributes = {name: value for base in reversed(cls.__mro__) for name, value in vars(base).items()}
    return {name: value for name, value in attributes.items() if isinstance(value, Member)}


class Reference:
    """What `Agent.at` returns. Its own attributes have names that no method is likely to have."""

    def __init__(self, agent_type: AgentType, key: str) -> None:
        self._afdg_type = agent_type
        self._afdg_key = key

    def __getattr__(self, name: str) -> Any:
        if name.startswith(("__", "_afdg_")):
            raise AttributeError(name)
        if method := self._afdg_type.methods.get(name):
            return Target(method, self._afdg_key)
        if member := self._afdg_type.members.get(name):
            return member._bound(self)
        known = ", ".join(self._afdg_type.methods) or "none"
        raise AttributeError(f"{self._afdg_type.name} has no @afdg.method '{name}'; its methods are: {known}")

    def __repr__(self) -> str:
        return f"{self._afdg_type.cls.__name__}.at({self._afdg_key!r})"


@dataclass(frozen=True, slots=True)
class Target:
    """A method of one agent."""

    method: Method
    key: str

    def __call__(self, /, *args: Any, **kwargs: Any) -> "Request":
        caller = sys._getframe(1)
        payload = self.method.encode_request(args, kwargs)
        return Request(self.method, self.key, payload, (caller.f_code.co_filename, caller.f_lineno))


class Request(Coroutine[Any, Any, Any]):
    """A `Call` at run time. Awaiting it in a handler makes the call, as its static type promises."""

    __slots__ = ("_awaited", "_is_watched", "key", "method", "payload", "unused_at")

    def __init__(self, method: Method, key: str, payload: bytes, line: tuple[str, int]) -> None:
        self.method = method
        self.key = key
        self.payload = payload
        self.unused_at: tuple[str, int] | None = line
        """The file and the line that have created the call, until something takes it."""
        self._awaited: Coroutine[Any, Any, Any] | None = None
        # A handler that refuses may leave calls behind, so its run decides.
        self._is_watched = (run := running()) is not None
        if run is not None:
            run.requests.append(self)

    def __del__(self) -> None:
        if not self._is_watched:
            self.warn_if_unused(warn_at)

    def warn_if_unused(self, warn: Callable[[str, str, int], None]) -> None:
        if self.unused_at is not None:
            advice = "await it, or pass it to ctx.send" if self._is_watched else "pass it to 'call' or 'send'"
            warn(
                f"{self.method.place}(..) only creates a call, which has no effect; {advice}", *self.unused_at
            )

    async def make(self, run: Run, timeout_ms: int | None) -> Any:
        payload = await run.ask(["call", *self.fields(run), timeout_ms])
        try:
            return self.method.response.decode(payload)
        except CODEC_ERRORS as error:
            raise ItemUnreadable(f"the response of {self.method.place} can't be decoded: {error}") from error

    def fields(self, run: Run) -> tuple[int, str, bytes]:
        """Returns the method, the key and the request, as operations have them."""
        return run.program.method_id(self.method), self.key, self.payload

    def __await__(self) -> Generator[Any, None, Any]:
        self.unused_at = None
        return self._call().__await__()

    def send(self, value: Any) -> Any:
        return self._started().send(value)

    def throw(self, *error: Any) -> Any:
        return self._started().throw(*error)

    def close(self) -> None:
        self._started().close()

    def __repr__(self) -> str:
        return f"<call of {self.method.agent_type}/{self.method.name} at {self.key!r}>"

    def _started(self) -> Coroutine[Any, Any, Any]:
        self._awaited, self.unused_at = self._awaited or self._call(), None
        return self._awaited

    async def _call(self) -> Any:
        if (run := running()) is None:
            raise RuntimeError(
                f"only a handler can await {self!r}; pass it to the method 'call' of a client or a TestGrid"
            )
        return await self.make(run, None)


def warn_at(text: str, file: str, line: int) -> None:
    warnings.warn_explicit(text, RuntimeWarning, file, line, registry=_WARNED)


def request_of(call: object) -> Request:
    if isinstance(call, Request):
        call.unused_at = None
        return call
    if isinstance(call, Coroutine):
        # Avoids a second complaint, that it was never awaited.
        call.close()
    found = f"{call.method.place} without its arguments" if isinstance(call, Target) else repr(call)
    raise TypeError(f'expected a call such as Wallet.at("ann").add(50); got {found}')
