"""The readiness probe of a server."""

import contextlib

import grpc

from support.grid import Grid
from support.waiting import SECONDS_MAX
from support.wire import field

# An encoded `HealthCheckResponse`.
SERVING = b"\x08\x01"


def is_ready(grid: Grid, server: str) -> bool:
    # A shared connection would keep the backoff of an earlier probe.
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    with grpc.insecure_channel(grid.health[server], options) as channel, contextlib.suppress(grpc.RpcError):
        probe = channel.unary_unary("/grpc.health.v1.Health/Check")
        return bool(probe(field(1, b"readiness"), SECONDS_MAX) == SERVING)
    return False
