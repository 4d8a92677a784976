"""A cluster's authority for each test of the mesh, and a clock that skips stalls of the process."""

from collections.abc import Iterator

import pytest

from tests.support.node.mesh.credentials import TrustedCluster
from tests.support.stall_free_clock import use_stall_free_clock


def pytest_itemcollected(item: pytest.Item) -> None:
    use_stall_free_clock(item)


@pytest.fixture
def cluster() -> Iterator[TrustedCluster]:
    made = TrustedCluster()
    yield made
    made.close()
