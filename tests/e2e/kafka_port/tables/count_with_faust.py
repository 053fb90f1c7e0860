"""Counts records by key: `BROKER TOPIC STATE_FOLDER`. Prints `VALUE KEY COUNT` for each record."""

import sys

import faust

broker, topic, folder = sys.argv[1:]
app = faust.App(topic, broker=f"kafka://{broker}", datadir=folder, web_enabled=False, topic_partitions=2)
counts = app.Table("counts", default=int)


@app.agent(app.topic(topic, key_type=str, value_type=str, key_serializer="raw", value_serializer="raw"))
async def count(stream):
    async for key, value in stream.items():
        if value == "forget":
            del counts[key]
        else:
            counts[key] += 1
        print(value, key, counts[key], flush=True)


faust.Worker(app, loglevel="info", quiet=True, redirect_stdouts=False).execute_from_commandline()
