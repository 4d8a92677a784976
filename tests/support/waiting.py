"""Polling, for tests of processes that no virtual clock reaches."""

import threading
import time

PATIENCE_S = 60.0
"""How long a test waits for something that takes far less on an idle machine."""
_never = threading.Event()


class WaitTimeoutError(AssertionError):
    """`until` ran out of time."""


def pause(seconds):
    """Let real time pass."""
    _never.wait(seconds)


def until(look, what, timeout_s=PATIENCE_S):
    """Poll `look` and return its first true result.

    A look that starts a process is repeated less often as the wait grows, to leave the CPU to what is awaited.
    """
    began = time.monotonic()
    while True:
        looked_at = time.monotonic()
        found = look()
        if found:
            return found
        now = time.monotonic()
        if now >= began + timeout_s:
            raise WaitTimeoutError(f"not within {timeout_s:g} s: {what}")
        pause(max(0.05, min(4 * (now - looked_at), (now - began) / 8, 1.0)))
