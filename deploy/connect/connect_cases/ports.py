"""Chooses the ports of servers."""

import random
import socket

# Below the ephemeral ports: an outgoing connection could otherwise take the port of a stopped server.
PORTS = range(20_000, 32_000)
CLAIMS: list[socket.socket] = []


def free_port() -> int:
    """Returns a port on which nobody listens, and which no other grid chooses while this process runs.

    Like program/dev-grid/src/ports.rs, claims the port by binding the UDP port with the same number.
    """
    for port in random.sample(PORTS, len(PORTS)):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            claim.close()
        else:
            CLAIMS.append(claim)
            return port
    raise OSError(f"{PORTS} has no free port")
