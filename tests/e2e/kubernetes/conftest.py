"""The fixtures of the tests on Kubernetes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from .cluster import Cluster
from .grid import HelmRelease
from .network import IPV4, Network


@pytest.fixture
def network() -> Network:
    return IPV4


@pytest.fixture
def cluster(scratch: Path, network: Network) -> Iterator[Cluster]:
    with Cluster.start(scratch / "cluster", network) as started:
        yield started
        # Pytest shows this if the test has failed.
        started.print_state()


@pytest.fixture
def grid(afdg: Path, cluster: Cluster) -> HelmRelease:
    """A release that is not installed yet."""
    return HelmRelease(cluster, afdg)
