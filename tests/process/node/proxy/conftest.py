"""The proxy's async tests run on a clock that skips stalls of the process."""

import pytest

from tests.support.stall_free_clock import use_stall_free_clock


def pytest_itemcollected(item: pytest.Item) -> None:
    use_stall_free_clock(item)
