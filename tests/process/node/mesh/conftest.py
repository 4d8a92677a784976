"""A cluster CA for each mesh test. Async tests skip process stalls and fail if the event loop blocks."""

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
