"""The results of actions that have no declared type. Values other than plain data name their classes."""

import collections
import enum
import importlib
import ipaddress
import sys
import types
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from pathlib import PurePath
from typing import Any, NoReturn
from uuid import UUID
from weakref import WeakValueDictionary
from zoneinfo import ZoneInfo

import msgspec

from . import _pydantic
from ._plain import PLAIN_TYPES, encode
from ._reading import force
from ._traces import is_library
from ._writing import attributes_of

_CLASS_KEY = "afdg.type"
_MARK = encode({_CLASS_KEY: None, "value": None})[: len(_CLASS_KEY) + 2]
_COLLECTIONS = (list, tuple, set, frozenset, collections.deque)
_MAPPINGS = (dict, collections.OrderedDict, collections.Counter)
_TEXTS = (Decimal, Fraction, UUID, PurePath, complex, ipaddress.IPv4Address, ipaddress.IPv6Address)
_SCALARS: tuple[Any, ...] = (str, int, float, bytes)
_INTEGERS = range(-(2**63), 2**64)
_NO_DATA = object()

# A class within a function can't be imported.
_written: WeakValueDictionary[str, type] = WeakValueDictionary()


class Unrecorded:
    """Stands for a result that is no data, such as a library's response. The handler may not need it."""

    def __init__(self, name: str, attributes: dict[str, Any]) -> None:
        vars(self).update(attributes, _afdg_name=name)

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("__"):
            raise AttributeError(name)
        self._refuse()

    def __getitem__(self, name: object) -> Any:
        return vars(self)[name] if isinstance(name, str) and name in vars(self) else self._refuse()

    def _refuse(self, *arguments: object) -> NoReturn:
        raise TypeError(
            f"an action has returned a {vars(self)['_afdg_name']}, of which only plain attributes are "
            "recorded; let the action return the data that the handler needs"
        )

    __bool__ = __call__ = __eq__ = __iter__ = __len__ = __str__ = _refuse


def encode_result(value: Any, *, is_marked: bool = False) -> bytes:
    """With `is_marked`, the payload can be told from that of a declared type."""
    data = _dump(value)
    return encode({_CLASS_KEY: "", "value": data} if is_marked else data)


def decode_result(payload: bytes) -> Any:
    return _load(msgspec.msgpack.decode(payload))


def is_marked(payload: bytes) -> bool:
    return payload.startswith(_MARK)


def is_plain(value: Any) -> bool:
    if type(value) is dict:
        return all(is_plain(key) and is_plain(item) for key, item in value.items())
    return all(map(is_plain, value)) if type(value) is list else type(value) in PLAIN_TYPES


def _dump(value: Any) -> Any:
    cls = type(value)
    if cls in PLAIN_TYPES and (cls is not int or value in _INTEGERS) and (cls is not str or _is_utf8(value)):
        return value
    if cls is list:
        return list(map(_dump, value))
    if cls is dict and _CLASS_KEY not in value and all(type(key) is str and _is_utf8(key) for key in value):
        return {key: _dump(item) for key, item in value.items()}
    if cls is collections.defaultdict or (cls.__module__ == "numpy" and value.ndim == 0):
        return _dump(dict(value) if isinstance(value, dict) else value.item())
    cls = getattr(cls, "__pydantic_generic_metadata__", {}).get("origin") or cls
    if (content := _content(value)) is _NO_DATA:
        cls, content = Unrecorded, [cls.__name__, _plain_attributes(value)]
    _written[name := f"{cls.__module__}:{cls.__qualname__}"] = cls
    return {_CLASS_KEY: name, "value": content}


def _content(value: Any) -> Any:
    cls = type(value)
    if isinstance(value, enum.Enum):
        return _dump(value.value)
    if cls is str:
        return value.encode(errors="surrogatepass")
    if cls is int or isinstance(value, _TEXTS) or cls.__module__ == "pydantic.networks":
        return str(value)
    if base := _scalar_base(cls):
        return _dump(base.__getnewargs__(value)[0])
    if cls is bytearray:
        return bytes(value)
    if cls in _COLLECTIONS or (isinstance(value, tuple) and hasattr(cls, "_make")):
        return list(map(_dump, value))
    if cls in _MAPPINGS:
        return [[_dump(key), _dump(item)] for key, item in value.items()]
    if isinstance(value, date | time):
        return [value.isoformat(), getattr(getattr(value, "tzinfo", None), "key", None)]
    if cls is timedelta:
        return [value.days, value.seconds, value.microseconds]
    if _pydantic.is_secret(value):
        return _dump(value.get_secret_value())
    if _pydantic.is_model(cls):
        fields = {name: _dump(item) for name, item in vars(value).items() if name in cls.__pydantic_fields__}
        return [
            fields,
            sorted(value.model_fields_set),
            _dump(value.__pydantic_extra__),
            _dump(value.__pydantic_private__),
        ]
    if (names := attributes_of(value)) is not None:
        return {name: _dump(getattr(value, name)) for name in names}
    if cls is types.SimpleNamespace or _is_only_attributes(value):
        return {name: _dump(item) for name, item in vars(value).items()}
    return _NO_DATA


def _scalar_base(cls: type) -> Any:
    """Returns `str` for a subclass of it, and so on."""
    return next((base for base in _SCALARS if base in cls.__mro__[1:]), None)


def _plain_attributes(value: Any) -> dict[str, Any]:
    attributes = {**getattr(value, "__dict__", {}), **(value if isinstance(value, dict) else {})}
    public = ((name, item) for name, item in attributes.items() if type(name) is str and name[:1] != "_")
    return {name: _dump(item) for name, item in public if is_plain(item)}


def _is_only_attributes(value: Any) -> bool:
    """Returns `True` for an ordinary object of the author. That of a library may hold all of its client."""
    file = getattr(sys.modules.get(type(value).__module__), "__file__", None)
    if file is None or is_library(file) or hasattr(value, "__setstate__"):
        return False
    try:
        _, arguments, state, *rest = value.__reduce_ex__(2)
    except (TypeError, ValueError):
        return False
    return arguments == (type(value),) and not any(rest) and (state or {}) == getattr(value, "__dict__", None)


def _is_utf8(text: str) -> bool:
    try:
        return text.isascii() or bool(text.encode())
    except UnicodeEncodeError:
        return False


def _load(data: Any) -> Any:
    if type(data) is list:
        return list(map(_load, data))
    if type(data) is not dict:
        return data
    if _CLASS_KEY not in data:
        return {key: _load(item) for key, item in data.items()}
    content = _load(data["value"])
    return _created(_class(data[_CLASS_KEY]), content) if data[_CLASS_KEY] else content


def _created(cls: Any, content: Any) -> Any:
    if issubclass(cls, enum.Enum):
        return cls(content)
    if cls is Unrecorded:
        return Unrecorded(*content)
    if cls is str:
        return content.decode(errors="surrogatepass")
    if base := _scalar_base(cls):
        return base.__new__(cls, content)
    if cls in _MAPPINGS:
        return cls(dict(content))
    if issubclass(cls, tuple) and hasattr(cls, "_make"):
        return cls._make(content)
    if issubclass(cls, date | time):
        value, zone = cls.fromisoformat(content[0]), content[1] and ZoneInfo(content[1])
        if not zone:
            return value
        return value.astimezone(zone) if isinstance(value, datetime) else value.replace(tzinfo=zone)
    if cls is timedelta:
        return timedelta(*content)
    if _pydantic.is_model(cls):
        fields, given, extra, private = content
        model = _pydantic.constructed(cls, fields, set(given))
        if not cls.__pydantic_root_model__:
            force(model, {"__pydantic_extra__": extra})
        (model.__pydantic_private__ if private else {}).update(private or {})
        return model
    is_pydantic = cls.__module__ == "pydantic.networks" or hasattr(cls, "get_secret_value")
    if cls in (int, bytearray, *_COLLECTIONS) or issubclass(cls, _TEXTS) or is_pydantic:
        return cls(content)
    if issubclass(cls, msgspec.Struct):
        return force(cls(**content), content)
    return force(cls.__new__(cls), content)


def _class(name: str) -> type:
    if (cls := _written.get(name)) is not None:
        return cls
    module, _, path = name.partition(":")
    try:
        found: Any = importlib.import_module(module)
        for part in path.split("."):
            found = getattr(found, part)
    except (ImportError, AttributeError):
        found = None
    if not isinstance(found, type):
        raise ValueError(f"its class {module}.{path} is gone; keep that name, at the top level of its module")
    return found
