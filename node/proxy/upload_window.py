"""Decide how much of an upload is forwarded before it pauses for a standby. No I/O.

A pause lasts as long as the standby needs for the last window. Another user's response waits behind the same data, so
the window follows the standby's speed. Finding that speed takes several pauses, so an upload may begin with the speed
that the last one has reached.
"""

from typing import Final, NamedTuple

from orca.model.failover.settings import WriteHold

PAUSE_TARGET_S: Final = 0.5
"""Short enough for a user who waits behind it, and long enough that the fixed cost of a confirmation matters little."""
PAUSE_MAX_S: Final = 10.0
"""An upload that waits this long is behind a backlog that it did not cause, and its app may give up on the body."""
WINDOW_BYTES_MIN: Final = 1024 * 1024
"""In a busy project, any confirmation can miss the target. A smaller window would then only slow the upload."""
WINDOW_BYTES_MAX: Final = 32 * 1024 * 1024
_GROWTH_MAX: Final = 2.0
"""One quick confirmation proves little: the app may not have written the window yet."""
REMEMBERED_S: Final = 300.0
"""After this time, the speed of an upload says too little about the standbys and their links."""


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
        self.size_bytes = _within_limits(self.size_bytes * factor)
        self._sent_bytes = 0


class _Speed(NamedTuple):
    bytes_per_s: float
    measured_at: float


class UploadSpeeds:
    """The speed of the last upload to each project, from its first byte to the confirmation of its response.

    A standby has taken all of it in that time, so it is at least that fast, however slow the client or the app was.
    """

    def __init__(self) -> None:
        self._speeds: dict[tuple[str, int], _Speed] = {}
        """By group and epoch."""

    def record(self, hold: WriteHold, size_bytes: int, began_at: float, now: float) -> None:
        """Record an upload whose response has just been confirmed."""
        self._speeds = {key: speed for key, speed in self._speeds.items() if now - speed.measured_at < REMEMBERED_S}
        if now > began_at:
            self._speeds[hold.group, hold.epoch] = _Speed(size_bytes / (now - began_at), now)

    def take_window_bytes(self, hold: WriteHold, now: float) -> int:
        """Return the size of an upload's first window.

        Each speed serves only one upload. Several that began with it at once would leave a multiple of the backlog.
        """
        speed = self._speeds.pop((hold.group, hold.epoch), None)
        if speed is None or now - speed.measured_at >= REMEMBERED_S:
            return WINDOW_BYTES_MIN
        return _within_limits(speed.bytes_per_s * PAUSE_TARGET_S)


def _within_limits(window_bytes: float) -> int:
    return min(max(round(window_bytes), WINDOW_BYTES_MIN), WINDOW_BYTES_MAX)
