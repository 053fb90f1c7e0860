"""A collector of traces for tests: OTLP over gRPC, with the OpenTelemetry project's own stubs."""

import concurrent.futures
import threading

import grpc
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc

from support.grid import Grid


class Collector(trace_service_pb2_grpc.TraceServiceServicer):
    """Keeps the requests that it receives. Serves within a `with` block."""

    def __init__(self):
        self.requests = []
        self.metadata = set()
        # While this is cleared, requests get no response.
        self.responding = threading.Event()
        self.responding.set()
        self.server = grpc.server(concurrent.futures.ThreadPoolExecutor(4))
        trace_service_pb2_grpc.add_TraceServiceServicer_to_server(self, self.server)
        self.endpoint = f"http://127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"

    def __enter__(self):
        self.server.start()
        return self

    def __exit__(self, *_):
        self.responding.set()
        self.server.stop(None)

    def Export(self, request, context):
        self.responding.wait()
        self.metadata.update(map(tuple, context.invocation_metadata()))
        self.requests.append(request)
        return trace_service_pb2.ExportTraceServiceResponse()

    def spans(self):
        resources = [resource for request in self.requests for resource in request.resource_spans]
        return [span for resource in resources for scope in resource.scope_spans for span in scope.spans]


def send_traces(grid: Grid, collector: Collector, sample_ratio: float) -> None:
    grid.configure(*grid.nodes, traces={"endpoint": collector.endpoint})
    grid.configure("extension", traces={"endpoint": collector.endpoint, "sample_ratio": sample_ratio})
