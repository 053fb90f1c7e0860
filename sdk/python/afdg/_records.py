"""The records of topics, as subscribers and tests see them."""

from dataclasses import dataclass, field


@dataclass(frozen=True)
class RecordInfo:
    """The position and the time of the record that has caused a turn."""

    topic: str
    partition: int
    offset: int
    time_ms: int


@dataclass
class Header:
    """A header of a record. Several can have the same name."""

    __afdg_name__ = "afdg.Record.Header"
    name: str
    value: bytes | None = None


@dataclass
class Record:
    """A record as its topic stores it. A subscriber with this parameter gets all records that no other
    method takes."""

    __afdg_name__ = "afdg.Record"
    topic: str
    partition: int
    offset: int
    time_ms: int
    key: bytes | None = None
    value: bytes | None = None
    headers: list[Header] = field(default_factory=list)
