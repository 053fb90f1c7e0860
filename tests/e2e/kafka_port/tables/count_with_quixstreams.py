"""Counts records by key: `BROKER TOPIC STATE_FOLDER`. Prints `VALUE KEY COUNT` for each record."""

import sys

from quixstreams import Application

broker, topic, folder = sys.argv[1:]
app = Application(
    broker, consumer_group=topic, auto_offset_reset="earliest", state_dir=folder, commit_interval=0.2
)


def count(value, key, _time, _headers, state):
    if value == "forget":
        state.delete("count")
    else:
        state.set("count", state.get("count", 0) + 1)
    print(value, key, state.get("count", 0), flush=True)


source = app.topic(topic, key_deserializer="str", value_deserializer="str")
app.dataframe(source).update(count, stateful=True, metadata=True)
app.run()
