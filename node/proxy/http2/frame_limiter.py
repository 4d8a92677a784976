"""Token bucket that limits HTTP/2 overhead frames from a client. No I/O."""

from typing import Final

from orca.timing.token_bucket import TokenBucket

FRAMES_MAX: Final = 1000
"""Burst size: a browser that leaves a page with a hundred images resets every stream."""
FRAMES_PER_S: Final = 50.0


def frame_limiter(now: float) -> TokenBucket:
    """Return the token bucket of a new connection. Each overhead frame takes one token."""
    return TokenBucket(FRAMES_PER_S, FRAMES_MAX, now)
