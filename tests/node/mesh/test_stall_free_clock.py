"""The clock that the async tests in this directory run on."""

import time

import trio
import trio.testing


async def test_a_stall_expires_no_timeout_and_waiting_does() -> None:
    with trio.move_on_after(0.2) as scope:
        time.sleep(0.25)  # noqa: ASYNC251 - the stall
        await trio.lowlevel.checkpoint()
        assert not scope.cancel_called
        await trio.sleep_forever()


async def test_a_clock_fixture_takes_precedence(mock_clock: trio.testing.MockClock) -> None:
    assert trio.lowlevel.current_clock() is mock_clock
