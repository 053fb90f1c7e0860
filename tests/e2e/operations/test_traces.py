"""Checks the traces of a grid of separate processes, with a stock gRPC client and a collector.

Prints the trace of two orders: one is paid, and the other one expires.
"""

import os

from support.collector import Collector, send_traces
from support.grid import Grid
from support.waiting import wait_until
from support.wire import field

CLIENT_SPAN = bytes.fromhex("cd" * 8)
PRODUCTS = [b"pen", b"ink", b"pad"]
# Encoded fields of order.v1.PlaceRequest and order.v1.OrderLine.
PAY_AT_ONCE, PAY_WITHIN_100_MS, ONE_UNIT = b"\x28\x01", b"\x30\x64", b"\x10\x01"
SECRET = "not-for-the-collector"


def call(channel, path, request, trace, flags="01"):
    metadata = [("traceparent", f"00-{trace.hex()}-{CLIENT_SPAN.hex()}-{flags}"), ("afdg-meta-note", SECRET)]
    channel.unary_unary(path)(request, metadata=metadata, timeout=30, wait_for_ready=True)


def descendants(spans, cause, path=()):
    """Yields the spans that descend from the span id `cause`, each with the names on the path to it."""
    for span in sorted(spans, key=lambda span: span.start_time_unix_nano):
        is_link = any(link.span_id == cause for link in span.links)
        if is_link or span.parent_span_id == cause:
            own = (*path, f"(link) {span.name}" if is_link else span.name)
            yield own, span
            yield from descendants(spans, span.span_id, own)


def values(spans, name):
    found = [attribute.value for span in spans for attribute in span.attributes if attribute.key == name]
    return {value.string_value or value.int_value for value in found}


def check_orders(grid, channel, collector):
    grid.output("call", "order.v1.Account/ann", "Deposit", '{"cents":1000}')
    order = field(2, b"ann") + field(3, b"ann")
    for product in PRODUCTS:
        grid.output("call", f"order.v1.Product/{product.decode()}", "Restock", '{"units":9,"unit_cents":1}')
        order += field(4, field(1, product) + ONE_UNIT)
    trace = os.urandom(16)
    call(channel, "/counter.v1.Counter/Add", field(1, b"not sampled"), trace, flags="00")
    call(channel, "/order.v1.Order/Place", field(1, b"paid") + order + PAY_AT_ONCE, trace)
    call(channel, "/order.v1.Order/Place", field(1, b"late") + order + PAY_WITHIN_100_MS, trace)

    expected = {
        "turn order.v1.Product/Reserve",
        "turn order.v1.Inbox/Receive",
        "(link) turn order.v1.Order/Expire",
        "turn order.v1.Product/Release",
    }
    wait_until(
        f"the spans {expected}",
        lambda: expected <= {path[-1] for path, _ in descendants(collector.spans(), CLIENT_SPAN)},
    )
    spans = collector.spans()
    for path, span in descendants(spans, CLIENT_SPAN):
        print("  " * len(path) + path[-1])
        assert (span.trace_id != trace) == any("(link)" in name for name in path), path
    assert len(values(spans, "afdg.region")) > 1
    assert values(spans, "afdg.caller") == {"cert:admin"}
    assert not any("Counter" in span.name or "Restock" in span.name for span in spans)
    assert SECRET not in str(collector.requests)


def check_shutdown(grid, channel, collector):
    """A server exports its last spans before it exits. A frozen collector blocks neither calls nor exits."""

    def call_and_stop():
        trace = os.urandom(16)
        call(channel, "/counter.v1.Counter/Add", field(1, b"last"), trace)
        grid.running["extension"].terminate()
        assert grid.running["extension"].wait(timeout=9) == 0
        return trace

    trace = call_and_stop()
    assert any(span.trace_id == trace and span.parent_span_id == CLIENT_SPAN for span in collector.spans())
    collector.responding.clear()
    grid.start("extension")
    call_and_stop()
    assert "the last spans were not exported" in grid.log("extension")


def check_standard_variables(grid, channel, collector, monkeypatch):
    """An extension without settings of traces follows OpenTelemetry's variables, and survives wrong ones."""
    collector.responding.set()
    grid.configure("extension", traces=None)
    variables = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": collector.endpoint,
        "OTEL_EXPORTER_OTLP_HEADERS": "api-key=a%20b",
        "OTEL_EXPORTER_OTLP_TRACES_HEADERS": "",
        "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip",
        "OTEL_SERVICE_NAME": "shop",
        "OTEL_RESOURCE_ATTRIBUTES": "service.name=other,team=a%2Cb",
        "OTEL_TRACES_SAMPLER": "always_on",
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    grid.start("extension")
    call(channel, "/counter.v1.Counter/Add", field(1, b"overruled"), os.urandom(16), flags="00")

    def resources():
        return [spans.resource for request in collector.requests for spans in request.resource_spans]

    wait_until("the spans of the service", lambda: "shop" in values(resources(), "service.name"))
    assert values(resources(), "team") == {"a,b"}
    assert ("api-key", "a b") in collector.metadata

    grid.kill("extension")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")
    grid.start("extension")
    wait_until("a call succeeds", grid.call)
    assert "OTEL_EXPORTER_OTLP_PROTOCOL asks for HTTP" in grid.log("extension")


def test_a_collector_receives_traces(afdg, monkeypatch):
    with Collector() as collector:
        grid = Grid(afdg)
        send_traces(grid, collector, sample_ratio=0)
        with grid, grid.connect() as channel:
            check_orders(grid, channel, collector)
            check_shutdown(grid, channel, collector)
            check_standard_variables(grid, channel, collector, monkeypatch)
