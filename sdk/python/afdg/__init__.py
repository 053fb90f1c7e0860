"""Agents for the AFDG grid, their tests, and typed clients. The manual is `docs/agents/python.md`."""

from importlib import import_module
from typing import TYPE_CHECKING

from ._agent import Agent, Call, Topic, agent
from ._context import Context, EntityPage, Sent
from ._entities import List, Value
from ._errors import CallError, Code, DeclarationError, GridError, ItemUnreadable, ItemUnwritable, Refused
from ._events import Events, PastEvent
from ._http_methods import Http, HttpRequest, HttpResponse
from ._method import Subscribe, method
from ._outputs import Chunk, Output
from ._promises import NamedPromise, OpenPromise, Promise, Signal
from ._records import Header, Record, RecordInfo
from ._updates import Updates

__version__ = "0.2.0"

__all__ = [
    "Agent",
    "AsyncClient",
    "AsyncStream",
    "Call",
    "CallError",
    "Chunk",
    "Client",
    "Code",
    "Context",
    "DeclarationError",
    "EntityPage",
    "Events",
    "FailedSend",
    "Follower",
    "GridError",
    "Header",
    "Http",
    "HttpRequest",
    "HttpResponse",
    "ItemUnreadable",
    "ItemUnwritable",
    "List",
    "NamedPromise",
    "NotDeterministic",
    "OpenPromise",
    "Output",
    "PastEvent",
    "Promise",
    "Record",
    "RecordInfo",
    "Refused",
    "Sent",
    "Signal",
    "Started",
    "Stream",
    "Subscribe",
    "TestGrid",
    "Topic",
    "Updates",
    "Value",
    "agent",
    "method",
]

if TYPE_CHECKING:
    from ._client import AsyncClient, AsyncStream, Client, Stream
    from ._testing import FailedSend, Follower, NotDeterministic, Started, TestGrid
else:

    def __getattr__(name):
        # Workers start sooner without these modules.
        if name in ("AsyncClient", "AsyncStream", "Client", "Stream"):
            return getattr(import_module("._client", __name__), name)
        if name in __all__:
            return getattr(import_module("._testing", __name__), name)
        raise AttributeError(f"module 'afdg' has no attribute {name!r}")
