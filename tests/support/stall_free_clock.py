"""A trio clock for tests whose clients and servers share one event loop and talk over real sockets.

A virtual clock would jump ahead of the kernel, and on the real one a stalled process wakes up to expired timeouts that
neither side had a chance to meet. This clock follows real time but skips stalls, so it cannot measure speed. It would
also hide a blocked event loop, so the tests that use it run under `blocking_calls.detect_blocking`.
"""

import inspect
from collections.abc import Awaitable, Callable, Sequence
from time import perf_counter

import pytest
import trio

from tests.support.blocking_calls import detect_blocking

STEP_MAX_S = 0.02
"""The most that the clock advances between two readings."""


class StallFreeClock(trio.abc.Clock):
    """Real time, without the periods in which the event loop did not run."""

    def start_clock(self) -> None:
        self._now = self._read_at = perf_counter()

    def current_time(self) -> float:
        previous, self._read_at = self._read_at, perf_counter()
        self._now += min(self._read_at - previous, STEP_MAX_S)
        return self._now

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Wake an idle loop often enough that waiting does not count as a stall."""
        return min(deadline - self.current_time(), STEP_MAX_S / 2)


def use_stall_free_clock(item: pytest.Item) -> None:
    """If `item` is an async test, run it under the detector, on a `StallFreeClock` unless it has a clock fixture."""
    if isinstance(item, pytest.Function) and inspect.iscoroutinefunction(item.obj):
        item.add_marker(pytest.mark.trio(run=run_without_blocking))


def run_without_blocking(
    test: Callable[[], Awaitable[None]], *, clock: trio.abc.Clock | None, instruments: Sequence[trio.abc.Instrument]
) -> None:
    with detect_blocking() as detector:
        trio.run(test, clock=clock or StallFreeClock(), instruments=[*instruments, detector])
    assert not detector.findings, f"the event loop was blocked: {sorted(set(detector.findings))}"
