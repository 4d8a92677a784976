"""The proxy's async tests skip process stalls and fail if the event loop blocks."""

import pytest

from tests.support.stall_free_clock import use_stall_free_clock


def pytest_itemcollected(item: pytest.Item) -> None:
    use_stall_free_clock(item)
