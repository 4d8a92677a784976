"""Time regular checks so that they share their wake-ups.

Waking an idle process costs more than most checks do. So a check is due at the multiples of its interval, where it
meets all others whose intervals divide it. Each process has its own clock, so nodes do not check in step.
"""

import math

import trio


def next_poll_at(interval_s: float) -> float:
    """Return when a regular check is next due, which is at most `interval_s` from now."""
    return (math.floor(trio.current_time() / interval_s) + 1) * interval_s


async def sleep_until_poll(interval_s: float) -> None:
    """Sleep until `next_poll_at`. That may be very soon, so this suits no pause that must last."""
    await trio.sleep_until(next_poll_at(interval_s))
