"""Exports the topic of a table, and reads the result."""

import json
from pathlib import Path
from typing import Any

from .databases import Rows
from .stores import Store
from .supervisor import Supervisor


class Export:
    """A process of `afdg topic export`, and the records that it has stored."""

    def __init__(self, supervisor: Supervisor, afdg: Path, endpoint: str, topic: str, store: Store) -> None:
        self._supervisor, self._afdg, self._endpoint = supervisor, afdg, endpoint
        self._store, self._name = store, f"export-{topic}"
        self.topic = topic
        self.arguments = [
            "topic",
            "export",
            topic,
            "--to",
            store.location,
            "--follow",
            "--write-within",
            "2s",
        ]
        # The lines of each object. An object never changes.
        self.objects: dict[str, list[Any]] = {}

    def start(self) -> None:
        command = [str(self._afdg), *self.arguments, "--endpoint", self._endpoint]
        self._supervisor.start(self._name, command, self._store.variables)

    def kill(self) -> None:
        self._supervisor.kill(self._name)

    def read_new_objects(self) -> list[str]:
        """Reads the objects that have appeared since the last call, and returns their names."""
        names = self._store.names(f"{self.topic}-")
        new = [name for name in names if name.endswith(".jsonl") and name not in self.objects]
        for name in new:
            self.objects[name] = [json.loads(line) for line in self._store.read(name).split("\n") if line]
        return new

    def records(self) -> list[Any]:
        """Returns the records that have been read. Those of a partition, and so of a key, are in order."""
        return [record for name in sorted(self.objects) for record in self.objects[name]]

    def rows(self) -> Rows:
        """Returns the table that results from the last change of each key."""
        last = {record["key"]: change_of(record) for record in self.records()}
        rows = [change["after"] for change in last.values() if change and change["after"]]
        return {row["id"]: (row["item"], row["cents"]) for row in rows}


def change_of(record: Any) -> Any:
    """Returns Debezium's event, or `None` for the tombstone that follows a deletion."""
    return record.get("value")
