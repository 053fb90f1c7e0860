"""Addresses for the servers of tests."""

from collections.abc import Iterable

from connect_cases.ports import CLAIMS, free_port

LOOPBACK = "127.0.0.1"


def free_address(host: str = LOOPBACK) -> str:
    return f"{host}:{free_port()}"


def release(addresses: Iterable[str]) -> None:
    """Lets other grids choose these ports. Each claim holds a file descriptor of this process."""
    ports = {int(address.rpartition(":")[2]) for address in addresses}
    for claim in [claim for claim in CLAIMS if claim.getsockname()[1] in ports]:
        CLAIMS.remove(claim)
        claim.close()
