"""Token bucket that limits HTTP/2 overhead frames from a client. No I/O."""

from typing import Final

FRAMES_MAX: Final = 1000
"""Burst size: a browser that leaves a page with a hundred images resets every stream."""
FRAMES_PER_S: Final = 50.0


class FrameLimiter:
    """The token bucket of one connection; `now` is monotonic, in seconds."""

    __slots__ = ("_left", "_since")

    def __init__(self, now: float) -> None:
        self._left = float(FRAMES_MAX)
        self._since = now

    def spend(self, now: float) -> bool:
        """Take a token for one frame; return False if none is left."""
        self._left = min(float(FRAMES_MAX), self._left + (now - self._since) * FRAMES_PER_S)
        self._since = now
        if self._left < 1:
            return False
        self._left -= 1
        return True
