"""The agent types of a worker or a test, numbered as its hello lists them."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from . import __version__
from ._agent import DECLARED, Agent, AgentType, members_of, type_of
from ._entities import Entity, Member, Value
from ._errors import DeclarationError
from ._events import Events
from ._hooks import Hooks
from ._messages import Message
from ._method import Method
from ._promises import Promise
from ._shapes import Shape, Shapes, doc_of, stored_shapes

_PROTOCOL = 1
# Older nodes refuse this version, and would ignore the option.
_PROTOCOL_WITH_TRANSACTIONS = 2
_EVENT_ENTITIES = ("events", "state", "state_version")


@dataclass
class Hosted:
    """What runs need of a type whose handlers this process has."""

    cls: type[Agent]
    entities: list[Member]
    promises: list[Member]
    values: list[str]
    publishes: dict[type, tuple[int, Message]] = field(default_factory=dict)


class Program:
    """Hosts these classes. All other declared types can be called."""

    def __init__(self, classes: Iterable[type[Agent]]) -> None:
        self.handlers: list[tuple[Method, Hosted | None]] = []
        self.hosted: list[Hosted] = []
        # Each message of a topic, with the topic if that is known, and with its position.
        self.records: list[tuple[str | None, int, Message]] = []
        self._shapes = Shapes()
        self._types: list[Shape] = []
        self._method_ids: dict[Method, int] = {}
        self._type_ids: dict[AgentType, int] = {}
        self._hosted_ids: dict[str, int] = {}
        self._invalid: dict[Method, DeclarationError] = {}
        classes = list(classes)
        self.hooks = Hooks(map(type_of, classes))
        # The newest version comes last, and so stands for its name.
        for cls in sorted(dict.fromkeys(classes), key=lambda cls: type_of(cls).options["version"]):
            self._add_hosted(cls)
        for agent_type in DECLARED:
            if agent_type not in self._type_ids:
                self._add_called(agent_type)

    def hello(self) -> Shape:
        messages, sdk = self._shapes.messages, f"python {__version__}"
        has_transactions = any(hosted and method.options.transaction for method, hosted in self.handlers)
        protocol = _PROTOCOL_WITH_TRANSACTIONS if has_transactions else _PROTOCOL
        hello = {"protocol": protocol, "sdk": sdk, "messages": messages, "types": self._types}
        return hello | {"has_stop_hooks": self.hooks.has_stop_hooks, "overlaps": True}

    def check_called(self) -> None:
        """Raises the first defect in the declarations of types that are only called."""
        for error in self._invalid.values():
            raise error

    def method_id(self, method: Method) -> int:
        if method in self._method_ids:
            return self._method_ids[method]
        raise self._invalid.get(method) or DeclarationError(
            f"{method.agent_type} was declared after the start; import its module at the top of the file"
        )

    def type_id(self, agent_type: AgentType) -> int:
        if agent_type.name not in self._hosted_ids:
            raise ValueError(f"{agent_type.name} is not hosted; pass {agent_type.cls.__name__} to TestGrid")
        return self._hosted_ids[agent_type.name]

    def _add_hosted(self, cls: type[Agent]) -> None:
        agent_type, members = type_of(cls), list(members_of(cls).values())
        self._check(agent_type, members)
        for member in members:
            member._check()
        entities: list[Member] = [member for member in members if isinstance(member, Entity)]
        promises: list[Member] = [member for member in members if isinstance(member, Promise)]
        values = [m._key for m in entities if isinstance(m, Value) and not m._is_family]
        hosted = Hosted(cls, entities, promises, values)
        for message in agent_type.published():
            hosted.publishes[message.classes[0]] = (self._add_record(None, message), message)
        described = {
            **agent_type.options,
            "hosted": True,
            "doc": doc_of(agent_type.cls),
            "publishes": [position for position, _ in hosted.publishes.values()],
            "entities": [member._key for member in entities],
            "values": values,
            "promises": [member._key for member in promises],
            "stored": stored_shapes(
                {m._key: m._items.codec.form for m in members if isinstance(m, Entity | Events)}
            ),
        }
        for events in (member for member in members if isinstance(member, Events)):
            events._belong_to(agent_type.name)
            history = events._history
            position = self._add_record(history.topic, history.message)
            described["events"] = {"message": position, **history.options}
        for method in agent_type.methods.values():
            if method.options.subscribe:
                self._add_record(method.options.subscribe.topic, method.request)
        self._hosted_ids[agent_type.name] = len(self._types)
        self.hosted.append(hosted)
        self._add(agent_type, list(agent_type.methods.values()), described, hosted)

    def _add_called(self, agent_type: AgentType) -> None:
        # A test process also has the types of other tests, so a defect counts only if the method is called.
        methods = []
        for method in agent_type.methods.values():
            try:
                method.describe(Shapes())
                methods.append(method)
            except DeclarationError as error:
                self._invalid[method] = error
        self._add(agent_type, methods, {"hosted": False, "version": agent_type.options["version"]}, None)

    def _add(self, agent_type: AgentType, methods: list[Method], shape: Shape, hosted: Hosted | None) -> None:
        described = [method.describe(self._shapes) for method in methods]
        self._type_ids[agent_type] = len(self._types)
        self._types.append({**shape, "name": agent_type.name, "methods": described})
        for method in methods:
            self._method_ids[method] = len(self.handlers)
            self.handlers.append((method, hosted))

    def _add_record(self, topic: str | None, message: Message) -> int:
        position = message.describe(self._shapes)
        self.records.append((topic, position, message))
        return position

    def _check(self, agent_type: AgentType, members: list[Member]) -> None:
        name, version = agent_type.name, agent_type.options["version"]
        if any((known["name"], known["version"]) == (name, version) for known in self._types):
            raise DeclarationError(
                f"two classes host version {version} of {name}; give one another name or version, or "
                "remote=True"
            )
        if not agent_type.methods:
            raise DeclarationError(f"{name} has no methods; decorate an 'async def' with @afdg.method")
        keys = [member._key for member in members if isinstance(member, Entity)]
        histories = sum(isinstance(member, Events) for member in members)
        if histories > 1:
            raise DeclarationError(f"{name} has {histories} afdg.Events; a type can have only one")
        for key in keys:
            if histories and key in _EVENT_ENTITIES:
                raise DeclarationError(f"{name}: afdg.Events needs the entity '{key}'; choose another key")
            if keys.count(key) > 1:
                raise DeclarationError(f"{name} declares the entity '{key}' twice; choose another key")
