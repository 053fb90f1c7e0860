"""Renders the chart with Connect workers."""

from support.chart import render

CONNECT = {"enabled": True, "image": {"repository": "apache/kafka", "tag": "4.0.0"}}


def documents(connect=None, **values):
    values = {"tls": {"mode": "secrets"}, "extension": {"kafka": {"enabled": True}}} | values
    rendered = render(values=values | {"connect": CONNECT | (connect or {})})
    return {(document["kind"], document["metadata"]["name"]): document for document in rendered}
