"""Decide how much of an upload is forwarded before it pauses for a standby. No I/O.

A pause lasts as long as the standby needs for the last window. Another user's response waits behind the same data, so
the window follows the standby's speed.
"""

from typing import Final

PAUSE_TARGET_S: Final = 0.5
"""Short enough for a user who waits behind it, and long enough that the fixed cost of a confirmation matters little."""
PAUSE_MAX_S: Final = 10.0
"""An upload that waits this long is behind a backlog that it did not cause, and its app may give up on the body."""
WINDOW_BYTES_MIN: Final = 1024 * 1024
"""In a busy project, any confirmation can miss the target. A smaller window would then only slow the upload."""
WINDOW_BYTES_MAX: Final = 32 * 1024 * 1024
_GROWTH_MAX: Final = 2.0
"""One quick confirmation proves little: the app may not have written the window yet."""


class UploadWindow:
    """Counts the bytes of one upload since its last pause. The next pause is due after `size_bytes`."""

    def __init__(self) -> None:
        self.size_bytes = WINDOW_BYTES_MIN
        self._sent_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether the upload must pause before it sends more."""
        return self._sent_bytes >= self.size_bytes

    def add(self, sent_bytes: int) -> None:
        """Count bytes that are forwarded."""
        self._sent_bytes += sent_bytes

    def on_confirmed(self, pause_s: float) -> None:
        """Begin the next window, with a size that would have made this pause last `PAUSE_TARGET_S`."""
        factor = PAUSE_TARGET_S / max(pause_s, PAUSE_TARGET_S / _GROWTH_MAX)
        wanted_bytes = round(self.size_bytes * factor)
        self.size_bytes = min(max(wanted_bytes, WINDOW_BYTES_MIN), WINDOW_BYTES_MAX)
        self._sent_bytes = 0
