"""The methods of agent types: their options, and the messages that follow from their signatures."""

import inspect
from collections.abc import Callable, Coroutine
from dataclasses import KW_ONLY, asdict, dataclass
from functools import cached_property
from typing import Any, Literal, TypeVar, get_args, get_origin, get_type_hints, overload

import msgspec

from . import _pydantic
from ._codec import CODEC_ERRORS
from ._errors import DeclarationError
from ._events import union_name
from ._http_methods import Http, HttpRequest, HttpResponse
from ._messages import Fields, Message, OneOf, classes_of, response_message
from ._shapes import Shape, Shapes, doc_of
from ._updates import Updates

F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])


@dataclass(frozen=True)
class Subscribe:
    """Delivers a topic's records to a method, whose only parameter is the record's message or `Record`."""

    topic: str
    _: KW_ONLY
    format: Literal["protobuf", "json"] | None = None
    """The encoding of records without the header `afdg-message`."""
    start: Literal["beginning", "end"] | None = None
    """The first record of a new subscription."""
    id_header: str = ""
    """A header that identifies a record, so that repeats have no effect."""
    key: str | None = None
    """The message's field that selects the agent, instead of the record's key."""
    message: str | None = None
    """The full name of the message for a union of events, unless the program declares their `Events`."""


@dataclass(frozen=True)
class Options:
    name: str | None
    read_only: bool
    subscribe: Subscribe | None
    http: Http | None
    transaction: bool
    internal: bool


@overload
def method(function: F, /) -> F: ...
@overload
def method(
    *,
    name: str | None = None,
    read_only: bool = False,
    transaction: bool = False,
    internal: bool = False,
    subscribe: str | Subscribe | None = None,
    http: Http | None = None,
) -> Callable[[F], F]: ...
def method(
    function: Any = None,
    /,
    *,
    name: str | None = None,
    read_only: bool = False,
    transaction: bool = False,
    internal: bool = False,
    subscribe: str | Subscribe | None = None,
    http: Http | None = None,
) -> Any:
    """Makes an `async def` a method of its agent type.

    The parameters are the request's fields. A result that is no structure is the response's field `value`.
    The method streams if it returns `Updates`. `name` defaults to the function's name in PascalCase.
    With `transaction`, the effects of the handler and of all that it calls are committed together.
    An `internal` method is for agents and administrators. Other clients need an access rule that names it.
    """
    if http is not None and (not isinstance(http, Http) or isinstance(http.headers, str)):
        raise DeclarationError('afdg.method takes http as in http=afdg.Http(headers=["stripe-signature"])')
    subscribe = Subscribe(subscribe) if isinstance(subscribe, str) else subscribe
    options = Options(name, read_only, subscribe, http, transaction, internal)

    def mark(function: Any) -> Any:
        if not callable(function):
            raise DeclarationError(f"afdg.method takes options by keyword, as in name={function!r}")
        if not inspect.iscoroutinefunction(function):
            place = getattr(function, "__qualname__", function)
            advice = "return afdg.Updates instead of yielding"
            advice = advice if inspect.isasyncgenfunction(function) else "write 'async def'"
            raise DeclarationError(f"{place} must be a coroutine function; {advice}")
        vars(function)["__afdg_options__"] = options
        return function

    return mark if function is None else mark(function)


class Method:
    """A method of one agent type. Its annotations are read at first use, when forward references resolve."""

    def __init__(self, agent_type: str, attribute: str, function: Any, *, is_remote: bool) -> None:
        self.agent_type = agent_type
        self.is_remote = is_remote
        self.attribute = attribute
        self.options: Options = function.__afdg_options__
        self.name = self.options.name or "".join(w[:1].upper() + w[1:] for w in attribute.split("_"))
        self.place: str = function.__qualname__
        self._function = function

    def encode_request(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
        request = self.request
        try:
            bound = self._signature.bind(*args, **kwargs)
            # The .proto may have another default.
            bound.apply_defaults()
            values = {name: _given(value) for name, value in bound.arguments.items()}
            return request.encode(next(iter(values.values())) if self._takes_message else values)
        except CODEC_ERRORS as error:
            raise TypeError(f"the arguments don't fit {self.place}: {error}") from None

    def decode_request(self, payload: bytes) -> dict[str, Any]:
        """Returns the handler's arguments."""
        if not self._takes_message:
            arguments: dict[str, Any] = self.request.codec.decode(payload)
            return arguments
        if (message := self.request.decode(payload)) is None:
            raise ValueError("the event is of a class that this version lacks")
        return dict.fromkeys(self._signature.parameters, message)

    def describe(self, shapes: Shapes) -> Shape:
        described = {
            "name": self.name,
            "doc": doc_of(self._function),
            "request": self.request.describe(shapes),
            "response": self.response.describe(shapes),
            "read_only": self.options.read_only or self.streams,
            "streams": self.streams,
            "transaction": self.options.transaction,
            "internal": self.options.internal,
        }
        if subscribe := self.options.subscribe:
            options = {name: getattr(subscribe, name) for name in ("topic", "format", "id_header", "key")}
            described["subscribe"] = {**options, "from": subscribe.start}
        if http := self.options.http:
            described["http"] = {**asdict(http), "headers": list(http.headers)}
        return described

    @cached_property
    def shapes(self) -> tuple[list[Shape], Shape]:
        """The messages of this method alone, and its description. For clients."""
        shapes = Shapes()
        return shapes.messages, self.describe(shapes)

    @cached_property
    def request(self) -> Message:
        fields = {}
        for name, parameter in self._signature.parameters.items():
            if parameter.kind not in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
                raise DeclarationError(f"{self.place} can't have *args, **kwargs or '/'; name each field")
            if name not in self._hints:
                raise DeclarationError(f"{self.place}: annotate the parameter '{name}', as in '{name}: int'")
            has_default = parameter.default is not parameter.empty
            fields[name] = (self._hints[name], parameter.default if has_default else msgspec.NODEFAULT)
        if self.options.http:
            if [hint for hint, _ in fields.values()] != [HttpRequest] or self._returned is not HttpResponse:
                raise DeclarationError(
                    f"{self.place} is an HTTP method, so it takes one afdg.HttpRequest and returns an "
                    "afdg.HttpResponse"
                )
            return Message(HttpRequest, self.place, "request")
        if self.options.subscribe is None:
            return Fields(fields, self.place, "request")
        if len(fields) != 1:
            raise DeclarationError(
                f"{self.place} subscribes, so it needs exactly one parameter: the record's class, or "
                "afdg.Record"
            )
        return self._record(next(iter(fields.values()))[0], self.options.subscribe)

    @cached_property
    def response(self) -> Message:
        annotation = self._returned
        if self.streams:
            if not get_args(annotation):
                raise DeclarationError(f"{self.place}: name the messages' type, as in afdg.Updates[Change]")
            annotation = get_args(annotation)[0]
        return response_message(annotation, f"the result of {self.place}")

    @cached_property
    def streams(self) -> bool:
        return (get_origin(self._returned) or self._returned) is Updates

    @property
    def _takes_message(self) -> bool:
        """Whether the only parameter is the whole request, instead of one of its fields."""
        return self.options.subscribe is not None or self.options.http is not None

    def _record(self, annotation: Any, subscribe: Subscribe) -> Message:
        classes = classes_of(annotation, self.place)
        if len(classes) == 1:
            return Message(classes[0], self.place, "request")
        if (name := subscribe.message or union_name(classes)) is None:
            raise DeclarationError(
                f"{self.place}: no afdg.Events of this program has this union; name its message, as in "
                f'afdg.Subscribe("{subscribe.topic}", message="bank.v1.WalletEvent")'
            )
        return OneOf(classes, name, self.place, "request")

    @property
    def _returned(self) -> Any:
        if "return" not in self._hints:
            raise DeclarationError(f"{self.place}: annotate the result, as in '-> None' or '-> int'")
        return self._hints["return"]

    @cached_property
    def _signature(self) -> inspect.Signature:
        parameters = list(inspect.signature(self._function).parameters.values())
        if not parameters:
            raise DeclarationError(f"{self.place} lacks the parameter 'self'")
        return inspect.Signature(parameters[1:])

    @cached_property
    def _hints(self) -> dict[str, Any]:
        try:
            return get_type_hints(self._function, include_extras=True)
        except NameError as error:
            raise DeclarationError(
                f"{self.place}: {error}; define or import the type at the top level"
            ) from None


def _given(value: Any) -> Any:
    """Returns an argument, or the default that a `pydantic.Field(..)` in its place stands for."""
    if not _pydantic.is_field(value):
        return value
    default, factory = _pydantic.default_of(value)
    return factory() if factory else msgspec.UNSET if default is msgspec.NODEFAULT else default
