"""A table that changes, and the export of its topic."""

import collections

from connect_cases.export import Export, change_of

from kafka_port.topics import end_offsets

SNAPSHOT_ROWS = 100


class Table:
    def __init__(self, grid, supervisor, database, store):
        self.grid, self.supervisor, self.database, self.topic = grid, supervisor, database, database.topic
        self.export = Export(supervisor, grid.afdg, grid.listen["extension"], self.topic, store)
        self.next_id, self.changes = 0, 0
        # The cents of each id, from the oldest row to the newest.
        self.cents = {}
        # The operation, the id and the new cents of each change. No two changes have the same.
        self.expected = set()
        database.sql(self.insert(SNAPSHOT_ROWS, "r"))

    def change(self, count):
        """Inserts, updates and deletes rows, in three transactions. `count` is a multiple of 10."""
        statements = [self.insert(count // 2, "c")]
        ids = list(self.cents)
        updated = ids[:: len(ids) // (count * 4 // 10)][: count * 4 // 10]
        deleted = ids[:: len(ids) // (count // 10)][: count // 10]
        for key in updated:
            self.cents[key] += 1
            self.expected.add(("u", key, self.cents[key]))
        for key in deleted:
            del self.cents[key]
            self.expected.add(("d", key, None))
        statements.append(f"update orders set cents = cents + 1 where id in ({','.join(map(str, updated))})")
        statements.append(f"delete from orders where id in ({','.join(map(str, deleted))})")
        self.database.sql(";\n".join(statements))
        self.changes += count

    def insert(self, count, operation):
        ids = range(self.next_id, self.next_id + count)
        self.next_id = ids.stop
        self.cents |= {key: key for key in ids}
        self.expected |= {(operation, key, key) for key in ids}
        return "insert into orders values " + ",".join(f"({key}, 'ü 日本 {key}', {key})" for key in ids)

    def has_snapshot(self):
        return self.grid.run("topic", "describe", self.topic) and self.records_in_topic() >= SNAPSHOT_ROWS

    def records_in_topic(self):
        return sum(end_offsets(self.grid, self.topic).values())

    def check_export(self):
        """Checks that the export has each change, and each offset once. Returns the number of repeats."""
        rows = self.database.rows()
        assert {key: cents for key, (_, cents) in rows.items()} == self.cents

        def is_complete():
            self.export.read_new_objects()
            records = self.export.records()
            return len(records) >= self.records_in_topic() and self.expected <= set(summaries(records))

        self.supervisor.wait(f"the export has all changes of {self.topic}", is_complete)
        # A connector that repeats changes passes through older states of the table.
        self.supervisor.wait(
            f"the last change of each key in {self.topic} equals the table",
            lambda: is_complete() and self.export.rows() == rows,
        )
        records = self.export.records()
        offsets = collections.defaultdict(list)
        for record in records:
            offsets[record["partition"]].append(record["offset"])
        for partition, stored in offsets.items():
            assert stored == list(range(len(stored))), f"{self.topic}/{partition} has a gap or a repeat"
        changes = list(summaries(records))
        assert set(changes) == self.expected
        return len(changes) - len(self.expected)


def summaries(records):
    for change in filter(None, map(change_of, records)):
        after = change["after"] or {"id": change["before"]["id"], "cents": None}
        yield change["op"], after["id"], after["cents"]
