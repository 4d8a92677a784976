"""The clock that the async tests in this directory run on."""

import time

import pytest
import trio
import trio.testing

from tests.support.stall_free_clock import StallFreeClock


async def test_stall_expires_no_timeout_and_waiting_does(monkeypatch: pytest.MonkeyPatch) -> None:
    assert isinstance(trio.lowlevel.current_clock(), StallFreeClock)
    with trio.move_on_after(0.2) as scope:
        monkeypatch.setattr("tests.support.stall_free_clock.perf_counter", lambda: time.perf_counter() + 60)
        await trio.lowlevel.checkpoint()
        assert not scope.cancel_called
        await trio.sleep_forever()


async def test_clock_fixture_takes_precedence(mock_clock: trio.testing.MockClock) -> None:
    assert trio.lowlevel.current_clock() is mock_clock
